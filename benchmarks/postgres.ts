// A service beside PostgreSQL with a synchronous standby. It needs PostgreSQL's programs on PATH,
// and downloads its driver.
//
//   npm run bench -- postgres [--sides postgres,memory,sqlite,client] [--loads write,read,lease] [--in-flight 1,64,512]
//     [--milliseconds 500] [--warm-up 2000] [--repeat 6] [--compare COMMIT|PACKAGE.tgz] [--profile DIR]

import { runContest } from './support/sides.ts';

await runContest({
  name: 'postgres',
  peerPackages: ['pg@8.23.1'],
  sides: {
    postgres:
      'a primary and two standbys, of which one must sync. Prepared statements, a pool of 64.',
    memory: 'three durable nodes with their defaults. The callers are in the leader.',
    sqlite: 'the same with the state in SQLite.',
    client: 'the service in memory, called by kommander/client from a fourth process.',
  },
  loads: {
    write: 'debits one of 1,000 accounts if its balance suffices, and inserts the payment.',
    read: "a balance. Ours is linearizable; PostgreSQL's primary asks no quorum.",
    lease: 'the same, but ours relies on a lease.',
  },
});
