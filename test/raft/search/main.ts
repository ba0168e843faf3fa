// `npm run search -- [DEPTH [SCENARIO …]]`: the systematic search of the core, by default of all
// scenarios to depth 3.

import process from 'node:process';
import { fail } from '../../../scripts/bootstrap.mjs';
import { messageOf } from '../../../src/base/thrown.ts';
import { scenarios } from './scenarios.ts';
import { search } from './search.ts';

const [depth = '3', ...names] = process.argv.slice(2);
if (!/^\d$/.test(depth) || names.some((name) => !Object.hasOwn(scenarios, name)))
  fail(`give a depth from 0 to 9, and then any of ${Object.keys(scenarios).join(', ')}`);

let sum = 0;
for (const [name, scenario] of Object.entries(scenarios)) {
  if (names.length > 0 && !names.includes(name)) continue;
  try {
    const stateCount = search(scenario, Number(depth));
    sum += stateCount;
    process.stdout.write(`${name}: ${stateCount} states\n`);
  } catch (error) {
    process.stdout.write(`${name}: VIOLATION: ${messageOf(error)}\n`);
    process.exitCode = 1;
  }
}
const { user, system } = process.cpuUsage();
process.stdout.write(`${sum} states, CPU time ${Math.round((user + system) / 1_000_000)} s\n`);
