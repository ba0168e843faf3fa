// Workflows beside DBOS on PostgreSQL with a synchronous standby. It needs PostgreSQL's programs on
// PATH, and downloads DBOS.
//
//   npm run bench -- workflows [--sides dbos,library,client] [--in-flight 1,64,512]
//     [--milliseconds 500] [--warm-up 2000] [--repeat 6] [--compare COMMIT|PACKAGE.tgz] [--profile DIR]

import { runContest } from './support/sides.ts';

await runContest({
  name: 'workflows',
  peerPackages: ['@dbos-inc/dbos-sdk@5.3.0'],
  sides: {
    dbos: 'DBOS 5.3.0 in one process with a pool of 64; a primary and two standbys, of which one must sync.',
    library:
      'three durable nodes with their defaults. The callers and the worker are in the leader.',
    client: 'the same nodes. The callers and the worker use kommander/client in a fourth process.',
  },
  loads: {
    run: 'starts a workflow of three steps that only return a number, and waits for its result.',
  },
});
