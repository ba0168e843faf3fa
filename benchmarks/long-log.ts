// What does a long log cost? One node whose log has 10^4 to 10^8 entries of 16 B: the time of its
// start, its memory and disk, and its writes afterwards (512 in flight). The log is kept below a
// checkpoint, as for a change feed; with `--replay` there is none, and the start applies every
// entry. 10^8 entries need 3 GB of disk.
//
//   npm run bench -- long-log [--entries 1e4,1e5,1e6,1e7,1e8] [--entries-per-run 64] [--partitions 1] [--replay]
//     [--wal segment|rocksdb|sqlite] [--seconds 2] [--json]
//
// Expected: rate and latency do not depend on the length. Start and memory grow with the number of
// runs.

import { parseArgs } from 'node:util';
import { choiceOf, durationMsOf, numberOf } from './support/arguments.ts';
import { measureLongLog, usualLog } from './support/long-log.ts';
import { rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    entries: { type: 'string', default: '1e4,1e5,1e6,1e7,1e8' },
    'entries-per-run': { type: 'string', default: String(usualLog.entriesPerRun) },
    partitions: { type: 'string', default: String(usualLog.partitions) },
    replay: { type: 'boolean', default: usualLog.isReplayed },
    wal: { type: 'string', default: usualLog.wal },
    seconds: { type: 'string', default: String(usualLog.loadMs / 1_000) },
    json: { type: 'boolean', default: false },
  },
});
const counts = values.entries
  .split(',')
  .map((each) => numberOf('entries', each, { min: 1, max: 1e9 }));
const shape = {
  entriesPerRun: numberOf('entries-per-run', values['entries-per-run'], { min: 1, max: 4_096 }),
  partitions: numberOf('partitions', values.partitions, { min: 1, max: 1_000 }),
  isReplayed: values.replay,
  wal: choiceOf('wal', values.wal, ['segment', 'rocksdb', 'sqlite']),
  loadMs: durationMsOf('seconds', values.seconds),
};

function printRow(cells: readonly (string | number)[]): void {
  console.log(cells.map((cell) => cell.toLocaleString('en').padStart(13)).join(''));
}

if (!values.json)
  printRow(['entries', 'start ms', 'resident MB', 'heap MB', 'disk MB', 'writes/s', 'p99 ms']);
await withStoreRoot('long-log', async (root) => {
  for await (const row of measureLongLog(root, counts, shape)) {
    const sizes = [row.residentBytes, row.heapBytes, row.diskBytes].map((bytes) => bytes / 1e6);
    if (values.json) console.log(JSON.stringify(row));
    else
      printRow(
        [row.entryCount, row.startMs, ...sizes, row.writesPerSecond, row.p99Ms].map(rounded),
      );
  }
});
