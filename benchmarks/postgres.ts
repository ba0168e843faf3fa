// A service beside PostgreSQL with a synchronous standby. It needs PostgreSQL's programs on PATH,
// and downloads its driver. benchmarks/README.md explains the options and the method.
//
//   npm run bench -- postgres [--table]
//     [--sides postgres,memory,follower,sqlite,partitions,client,floor]
//     [--loads write,read,lease,idempotent] [--in-flight 1,8,64,512] [--runs 1]
//     [--warm-up-calls 30000] [--warm-up 500] [--milliseconds 500] [--repeat 6]
//     [--compare COMMIT|PACKAGE.tgz] [--profile DIR]

import { runContest } from './support/sides.ts';

await runContest({
  name: 'postgres',
  peerPackages: ['pg@8.23.1'],
  sides: {
    postgres: {
      title: 'PostgreSQL',
      description:
        'a primary and two standbys, of which one must sync. Prepared statements, a pool of 64.',
    },
    memory: {
      title: 'in memory',
      description: 'three durable nodes with their defaults. The callers are in the leader.',
    },
    follower: { title: 'from a follower', description: 'the same with the callers in a follower.' },
    sqlite: { title: 'in SQLite', description: 'the state in SQLite, the callers in the leader.' },
    partitions: {
      title: '64 partitions',
      description: 'the state in SQLite on 64 partitions, the callers in one of the nodes.',
    },
    client: {
      title: 'client',
      description: 'the service in memory, called by kommander/client from a fourth process.',
    },
    floor: {
      title: 'floor',
      description: 'three processes that only send, write and sync the bytes of each payment.',
    },
  },
  loads: {
    write: {
      description: 'debits one of 1,000 accounts if its balance suffices, and inserts the payment.',
    },
    read: {
      description: "a balance. Ours is linearizable; PostgreSQL's primary asks no quorum.",
      notOn: ['floor'],
    },
    lease: { description: 'the same, but ours relies on a lease.', notOn: ['floor'] },
    idempotent: {
      description: 'a write with a new idempotencyKey, in turns with writes that have none.',
      notOn: ['postgres', 'floor'],
      beside: 'write',
    },
  },
  isInTable({ side, load, inFlight }) {
    if (load === 'idempotent') return side === 'memory' && inFlight === 512;
    if (side === 'partitions') return load === 'write' && inFlight === 64;
    if (side === 'follower') return load === 'write' && inFlight === 1;
    return load !== 'lease' || (side !== 'client' && inFlight === 1);
  },
});
