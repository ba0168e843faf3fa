// `npm run seeded-bugs`: does the simulator find what it should? Runs it with the known bugs of
// `test/seeded-bugs/`, one at a time, each with the seed that is written down for it. One that is
// not found with that seed is looked for with others: a change of the sources may have moved it.
// One that is not found at all is a missing check.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import process from 'node:process';
import { parseArgs } from 'node:util';
import type { SeededBug } from '../test/seeded-bugs/bug.ts';
import { seededBugs } from '../test/seeded-bugs/catalogue.ts';
import { failingTest, findBug, violationWithout } from '../test/seeded-bugs/find.ts';
import { fail } from './bootstrap.mjs';

const usage = `npm run seeded-bugs -- [options]
  --only ID,ID   these bugs only
  --seeds N      seeds that are tried when the one of the catalogue finds nothing (default: 40)
  --write        writes the seeds that were found into the catalogue`;

const { values } = parseArgs({
  options: {
    help: { type: 'boolean', default: false },
    write: { type: 'boolean', default: false },
    only: { type: 'string' },
    seeds: { type: 'string', default: '40' },
  },
});
if (values.help) {
  process.stdout.write(`${usage}\n`);
  process.exit(0);
}
const seedCount = Number(values.seeds);
if (!Number.isSafeInteger(seedCount) || seedCount < 1) fail(usage);
const ids = values.only?.split(',');
const unknown = ids?.filter((id) => !seededBugs.some((bug) => bug.id === id)) ?? [];
if (unknown.length > 0) fail(`there is no seeded bug ${unknown.join(', ')}`);

const missed: string[] = [];
for (const bug of seededBugs.filter(({ id }) => ids?.includes(id) ?? true)) {
  if (bug.test !== undefined) {
    const name = await failingTest(bug, bug.test);
    if (name === undefined) missed.push(bug.id);
    process.stdout.write(`${bug.id}: ${bug.test}: ${name ?? 'not found'}\n`);
    continue;
  }
  const known = await findBug(bug, bug.seed);
  const found = known ?? (await findBug(bug, 1, seedCount));
  // A seed that is not in the catalogue may have met a real bug, which says nothing of this one.
  const real = known === undefined && found && (await violationWithout(bug, found.seed));
  if (real) fail(`seed ${real.seed} of ${bug.profile} fails without ${bug.id} too: ${real.rule}`);
  if (found === undefined) missed.push(bug.id);
  else if (values.write && known === undefined) writeSeed(bug, found.seed);
  const moved = known === undefined ? ` (no longer ${bug.seed})` : '';
  const outcome = found && `seed ${found.seed} of ${bug.profile}${moved}: ${found.rule}`;
  process.stdout.write(`${bug.id}: ${outcome ?? `not found in ${seedCount} seeds`}\n`);
}
process.stdout.write(`${missed.length} not found${missed.length > 0 ? `: ${missed}` : ''}\n`);
process.exitCode = missed.length > 0 ? 1 : 0;

function writeSeed({ id }: SeededBug, seed: number): void {
  const folder = new URL('../test/seeded-bugs/', import.meta.url);
  const place = new RegExp(`(?<before>id: '${id}',.*?seed: )[\\d_]+`, 's');
  for (const name of readdirSync(folder)) {
    const file = new URL(name, folder);
    const text = readFileSync(file, 'utf8');
    if (place.test(text)) writeFileSync(file, text.replace(place, `$<before>${seed}`));
  }
}
