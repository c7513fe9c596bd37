// Usage: round_trip.mjs ADDRESS BODY...
// Sends the bodies with the official Node.js client, then receives and prints them.
import { Producer, SimpleConsumer } from 'rocketmq-client-nodejs';

const [endpoints, ...bodies] = process.argv.slice(2);
const options = { endpoints, namespace: '', requestTimeout: 120_000 };

const producer = new Producer(options);
await producer.startup();
for (const body of bodies) await producer.send({ topic: 'orders', body: Buffer.from(body) });

const subscriptions = new Map([['orders', '*']]);
const consumer = new SimpleConsumer({ ...options, consumerGroup: 'billing', subscriptions });
await consumer.startup();
for (let remaining = bodies.length; remaining > 0; ) {
  for (const message of await consumer.receive(32, 3_600_000)) {
    console.log(message.corrupted ? 'corrupted' : message.body.toString());
    await consumer.ack(message);
    remaining -= 1;
  }
}
process.exit(0);
