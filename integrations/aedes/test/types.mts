// Must compile.

import { Aedes } from 'aedes';
import { SpanlogPersistence } from 'aedes-persistence-spanlog';

const persistence = new SpanlogPersistence('data', { onFull: 'refuse', sessionExpiryMs: 3e9 });
const broker = await Aedes.createBroker({ persistence });
console.log(persistence.store?.metricsText());
broker.close(() => persistence.destroy());

// @ts-expect-error Retention must not delete the broker's state.
new SpanlogPersistence('data', { retention: '1h' });
