// What do idle workers cost the other calls? A job and a lock on three nodes, alone and beside
// workers whose queues are empty. benchmarks/README.md explains the options and the method.
//
//   npm run bench -- idle-workers [--table] [--sides library,thread,client] [--workers 500]
//     [--in-flight 1] [--runs 1] [--warm-up-calls 30000] [--warm-up 500] [--milliseconds 700]
//     [--repeat 6] [--release COMMIT|PACKAGE.tgz]

import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { choicesOf, numberOf } from './support/arguments.ts';
import { describeMachine } from './support/machine-load.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { openRecipeSide } from './support/recipe-sides.ts';
import { withStoreRoot } from './support/store-root.ts';
import { inFlightsOf, scheduleOf, scheduleOptions } from './support/turns.ts';
import { markdownTables, measureRuns } from './support/turns-report.ts';

const { values } = parseArgs({
  options: {
    ...scheduleOptions,
    'in-flight': { type: 'string', default: '1' },
    sides: { type: 'string', default: 'library,thread,client' },
    workers: { type: 'string', default: '500' },
    release: { type: 'string' },
  },
});
const kinds = choicesOf('sides', values.sides, ['library', 'thread', 'client']);
const idleWorkerCount = numberOf('workers', values.workers, { min: 1, max: 9_000 });
const inFlights = inFlightsOf(values);
const schedule = scheduleOf(values, { roundMs: 700, roundCount: 6 });
const suffix = ` + ${idleWorkerCount}`;

await withStoreRoot('idle-workers', async (directory) => {
  console.log(`${describeMachine(directory)}
job: each caller adds a job to a queue of its own, and waits until its worker has it.
lock: each caller acquires and releases a lock of its own.`);
  const library = values.release
    ? libraryOfRelease(values.release, join(directory, 'release'))
    : join(import.meta.dirname, '../dist');
  const rows = await measureRuns({
    schedule,
    async *casesOfRun(_, run) {
      // An idle cluster takes CPU time too, so only the two that are compared run at once.
      for (const side of kinds) {
        await using pair = new AsyncDisposableStack();
        const open = (name: string, count: number) => {
          const data = resolve(directory, `${side}-${count}-${run}`);
          return openRecipeSide(pair, name, { side, library, data, idleWorkerCount: count });
        };
        const sides = [await open(side, 0), await open(side + suffix, idleWorkerCount)];
        for (const inFlight of inFlights) yield { inFlight, loads: ['job', 'lock'], sides };
      }
    },
    othersOf: ({ side, load }) => [{ side: side.replace(suffix, ''), load }],
  });
  const names = kinds.flatMap((side) => [side, side + suffix]);
  const titles = Object.fromEntries(names.map((name) => [name, name]));
  if (values.table) console.log(markdownTables(rows, titles));
});
