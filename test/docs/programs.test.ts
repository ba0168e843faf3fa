// The programs of the documentation run. In a guide, a fence ```ts run is code that runs: all of
// them on one page are one program, in their order, until ```ts run new begins another. The ```text
// output fences are what it prints. A fence ```ts file=NAME is a file that a test of its own runs.
// (```sh run is the matter of commands.test.ts and wallet.test.ts.) A guide has no other
// code. They use the built package: `npm test` builds first.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  fencesOf,
  filesBefore,
  filesOf,
  guides,
  inDirectory,
  isRun,
  programsOf,
  read,
  runProgram,
  walletPages,
  withFreePorts,
  writeInto,
} from '../support/pages.ts';
import { singleServer } from '../support/real-nodes.ts';
import { anyWarning, expectWarnings } from '../support/warnings.ts';

/** The number of fragments in a guide that are compiled only. */
const fragmentCounts: Readonly<Record<string, number>> = {
  // test/workflows/patterns.test.ts, signals.test.ts and rules.test.ts run the same patterns.
  'docs/build/workflow-patterns.md': 7,
  'docs/low-level/simulation.md': 1,
  'docs/operate/backup-and-recovery.md': 1,
  'docs/operate/deploy.md': 1,
  'docs/operate/discovery.md': 1,
};
/** Files of the guides that a test of their own runs, or with `needs`, `npm run test:package`. */
const filesWithTest: readonly string[] = [
  'docs/build/frameworks.md file=app/kommander/[[...path]]/route.ts needs=next',
  'docs/build/frameworks.md file=instrumentation.ts needs=next',
  'docs/build/frameworks.md file=lib/node.ts needs=frameworks',
  'docs/build/frameworks.md file=src/hooks.server.ts needs=sveltekit',
  'docs/build/frameworks.md file=src/main.ts needs=nest',
  'docs/build/frameworks.md file=src/routes/kommander/[...path]/+server.ts needs=sveltekit',
  'docs/build/testing.md file=wallet.test.ts needs=vitest',
  'docs/build/web-pages.md file=api.ts',
  'docs/build/web-pages.md file=board.ts',
  'docs/low-level/named-logs.md file=broker.ts',
  'docs/operate/security.md file=leader.mjs',
  'docs/operate/services.md file=notes.ts',
];

test('every example of the guides is run', () => {
  const idle = guides.flatMap((guide) =>
    fencesOf(read(guide))
      .filter((fence) => /^(?:[jt]s|mjs|\w+script)$/.test(fence.language) && !isRun(fence))
      .filter(({ mark }) => !(walletPages.includes(guide) && mark.startsWith('file=')))
      .map(({ mark }) => `${guide} ${mark}`)
      .sort()
      .slice(fragmentCounts[guide] ?? 0),
  );
  assert.deepEqual(idle, filesWithTest.toSorted());
});

/** What the programs of a page provoke on purpose. */
const warningsOf: Readonly<Record<string, readonly string[]>> = {
  'docs/build/client.md': ['http-callers-refused'],
  'docs/low-level/saved-state.md': ['replica-stopped'],
  'docs/low-level/simulation.md': [anyWarning],
};

for (const guide of guides) {
  for (const [at, program] of programsOf(fencesOf(read(guide))).entries()) {
    test(`program ${at + 1} of ${guide} runs, and prints what the page says (slow)`, async (t) => {
      expectWarnings(t, ...(warningsOf[guide] ?? []));
      await inDirectory(async (directory) => {
        let { text } = program;
        // One server stands for the cluster that the page's reader has started.
        if (text.includes("'kommander/client'"))
          text = text.replace(
            /http:\/\/127\.0\.0\.1:710\d/g,
            await singleServer(t, { keyRouting: 'prefix' }),
          );
        text = await withFreePorts(text);
        for (const [name, file] of [
          ...filesBefore(guide),
          ...filesOf(guide),
          ['program.ts', text] as const,
        ])
          await writeInto(directory, name, file);
        const printed = await runProgram(directory, 'program.ts');
        // A program of tests prints a report with times; it has failed if one of them has.
        if (!text.includes("'node:test'")) assert.equal(printed, program.output);
      });
    });
  }
}
