// `npm run test:platforms [-- windows | arm | mixed …]`: runs the built package on Linux x64 with
// Node.js for Windows under Wine, with Node.js for arm64 under QEMU, and in a cluster of arm64 and
// x64. `test/platforms/trials.ts` says what it does there.

import process from 'node:process';
import { inspect } from 'node:util';
import { missingEmulator, native, underQemu, underWine } from '../test/platforms/emulators.ts';
import { clusterTrials, readmeTrials } from '../test/platforms/trials.ts';
import { inDirectory } from '../test/support/pages.ts';
import { build, fail } from './bootstrap.mjs';
import { foreignNode } from './installed-command.ts';

/** npm does not have every release for Windows. */
const windowsVersion = '26.15.0';

const parts = ['windows', 'arm', 'mixed'];
const chosen = process.argv.length > 2 ? process.argv.slice(2) : parts;

for (const part of chosen) {
  if (!parts.includes(part)) fail(`there is no part "${part}": choose ${parts.join(', ')}`);
  const problem = missingEmulator(part === 'windows' ? 'Wine' : 'QEMU');
  if (problem !== undefined) fail(`the part "${part}" ${problem}`);
}
build();
for (const part of chosen) {
  await inDirectory(async (directory) => {
    let startMs = performance.now();
    for await (const passed of trialsOf(part, directory)) {
      const seconds = Math.round((performance.now() - startMs) / 1_000);
      console.log(`ok    ${part}: ${passed} (${seconds} s)`);
      startMs = performance.now();
    }
  }).catch((error: unknown) => {
    console.log(`FAILS ${part}\n${inspect(error)}`);
    process.exitCode = 1;
  });
}

async function* trialsOf(part: string, directory: string): AsyncGenerator<string> {
  using platform =
    part === 'windows'
      ? underWine(foreignNode('win-x64', windowsVersion))
      : underQemu(foreignNode('linux-arm64', process.versions.node));
  if (part !== 'mixed') yield* readmeTrials(directory, platform);
  yield* clusterTrials(directory, {
    first: platform,
    others: part === 'mixed' ? native : platform,
  });
}
