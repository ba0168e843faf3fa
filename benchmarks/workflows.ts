// Workflows beside DBOS on PostgreSQL with a synchronous standby. It needs PostgreSQL's programs on
// PATH, and downloads DBOS. benchmarks/README.md explains the options and the method.
//
//   npm run bench -- workflows [--table] [--sides dbos,library,client] [--in-flight 1,8,64,512]
//     [--runs 1] [--warm-up-calls 30000] [--warm-up 500] [--milliseconds 500] [--repeat 6]
//     [--compare COMMIT|PACKAGE.tgz] [--profile DIR]

import { runContest } from './support/sides.ts';

await runContest({
  name: 'workflows',
  peerPackages: ['@dbos-inc/dbos-sdk@5.3.0'],
  sides: {
    dbos: {
      title: 'DBOS',
      description:
        'DBOS 5.3.0 in one process with a pool of 64; a primary and two standbys, of which one must sync.',
    },
    library: {
      title: 'worker on the leader',
      description:
        'three durable nodes with their defaults. The callers and the worker are in the leader.',
    },
    client: {
      title: 'worker with the client',
      description:
        'the same nodes. The callers and the worker use kommander/client in a fourth process.',
    },
  },
  loads: {
    run: {
      description:
        'starts a workflow of three steps that only return a number, and waits for its result.',
    },
  },
});
