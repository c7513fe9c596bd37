"""Replicates a store to a standby, and promotes the standby when the leader has ended.

Both stores are in one process here. Usually each one is on a machine of its own. For automatic
failover, see docs/guides/etcd.md.

python replication.py DIR
"""

import sys

import spanlog


def main(root: str) -> None:
    # Port 0 selects a free port. Each append returns when one follower has flushed its message.
    leader = spanlog.Store(
        f"{root}/a",
        peer_listen=0,
        peer_allow_plain="127.0.0.1",
        min_followers=1,
        replication_timeout=300,
    )
    with leader, spanlog.Store(f"{root}/b", leader=leader.replication().address) as follower:
        leader.append("orders", b"two teapots")
        # The follower shows a message when it has learned that the message was acknowledged.
        follower.wait("orders", 0, 0, timeout=300)
        orders = [message.body for message in follower.messages("orders")]
        print("the follower has", orders)
        try:
            follower.append("orders", b"a saucer")
        except spanlog.NotLeaderError:
            print("only the leader accepts appends")

        leader.close()
        # Use force only if the old leader has certainly ended.
        follower.promote(force=True)
        follower.append("orders", b"a saucer")
        orders = [message.body for message in follower.messages("orders")]
        print(follower.replication().state, "with", orders)


if __name__ == "__main__":
    main(sys.argv[1])
