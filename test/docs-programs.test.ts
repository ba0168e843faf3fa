// The programs of the documentation run. In a guide, a fence ```ts run is code that runs: all of
// them on one page are one program, in their order, until ```ts run new begins another. The ```text
// output fences are what it prints. A fence ```ts file=NAME is a file that a test of its own runs.
// (```sh run is docs-commands.test.ts's matter.) A guide has no other code. They use the built
// package: `npm test` builds first.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { singleServer } from './server/in-process.ts';
import {
  endOf,
  fencesOf,
  filesOf,
  guides,
  inDirectory,
  isRun,
  programsOf,
  read,
  runProgram,
  withFreePorts,
} from './support/pages.ts';
import { freePorts } from './support/ports.ts';
import { quickStart } from './support/quick-start.ts';

/** The programs of the guides import the built package, and its command must be the same copy. */
const builtEntry = path.join(import.meta.dirname, '../dist/server/main.js');

/** The number of fragments in a guide that are compiled only. */
const fragmentCounts: Readonly<Record<string, number>> = {
  'docs/build/versions.md': 1,
  'docs/low-level/simulation.md': 1,
  'docs/operate/backup-and-recovery.md': 1,
  'docs/operate/deploy.md': 2,
  'docs/operate/discovery.md': 2,
  'docs/operate/partitions.md': 1,
};
/** Files of the guides that a test of their own runs, or with `needs`, `npm run test:package`. */
const filesWithTest: readonly string[] = [
  'docs/build/testing.md file=shows.test.ts needs=vitest',
  'docs/operate/security.md file=leader.mjs',
  'docs/start/first-service.md file=shows.ts',
  'docs/start/first-service.md file=try.ts',
  'docs/start/first-service.md file=book.ts',
  'docs/start/first-service.md file=app.ts',
];

test('every example of the guides is run', () => {
  const idle = guides.flatMap((guide) =>
    fencesOf(read(guide))
      .filter((fence) => /^(?:[jt]s|mjs|\w+script)$/.test(fence.language) && !isRun(fence))
      .map(({ mark }) => `${guide} ${mark}`)
      .sort()
      .slice(fragmentCounts[guide] ?? 0),
  );
  assert.deepEqual(idle, filesWithTest.toSorted());
});

for (const guide of guides) {
  for (const [at, program] of programsOf(fencesOf(read(guide))).entries()) {
    test(`program ${at + 1} of ${guide} runs, and prints what the page says (slow)`, async (t) => {
      await inDirectory(async (directory) => {
        let { text } = program;
        // One server stands for the cluster that the page's reader has started.
        if (text.includes("'kommander/client'"))
          text = text.replace(
            /http:\/\/127\.0\.0\.1:710\d/g,
            await singleServer(t, { keyRouting: 'prefix' }),
          );
        text = await withFreePorts(text);
        await writeFile(path.join(directory, 'program.ts'), text);
        const printed = await runProgram(directory, 'program.ts');
        // A program of tests prints a report with times; it has failed if one of them has.
        if (!text.includes("'node:test'")) assert.equal(printed, program.output);
      });
    });
  }
}

test('the service of the first guide serves from three processes, survives a kill, and ends in order under load (slow)', async () => {
  await inDirectory(async (directory) => {
    const ports = await freePorts(6);
    const moved = (text: string): string =>
      text.replace(
        /\b([78])10([123])\b/g,
        (_, kind: string, at: string) => `${ports[(Number(kind) - 7) * 3 + Number(at) - 1]}`,
      );
    const page = 'docs/start/first-service.md';
    for (const [name, text] of filesOf(page))
      await writeFile(path.join(directory, name), moved(text));
    for (const free of ['3\n', '6\n']) assert.equal(await runProgram(directory, 'try.ts'), free);
    const text = moved(read(page));
    const others = Object.entries(process.env).filter(([name]) => !name.startsWith('KOMMANDER_'));
    const members = /KOMMANDER_MEMBERS=(\S+)/.exec(text)?.[1];
    const env = { ...Object.fromEntries(others), KOMMANDER_MEMBERS: members };
    const start = (...words: string[]) =>
      spawn(process.execPath, [quickStart, ...words], { cwd: directory, env, stdio: 'ignore' });
    const children = [...text.matchAll(/^npx kommander (serve .*--node-id.*)$/gm)].map(
      ([, line = '']) => start(builtEntry, ...line.split(' ')),
    );
    const free = (at: number): Promise<string> =>
      answer(`http://127.0.0.1:${ports[at]}/v1/services/shows/free`);
    try {
      assert.equal(await free(1), '0\n');
      assert.equal(await runProgram(directory, 'book.ts'), '3 SOLD_OUT\n');
      assert.equal(await free(2), '3\n');
      const killed = endOf(children[0]);
      children[0]?.kill('SIGKILL');
      await killed;
      assert.equal(await runProgram(directory, 'book.ts'), '6 SOLD_OUT\n');
      children[0] = start('app.ts', 'a', `${ports[0]}`);
      assert.equal(await free(0), '6\n');
      await Promise.all(ports.slice(0, 3).map(keepBusy));
      const ended = children.map(endOf);
      for (const child of children) child.kill('SIGTERM');
      assert.deepEqual(await Promise.all(ended), [0, 0, 0]);
    } finally {
      for (const child of children) child.kill('SIGKILL');
    }
  });
});

/** Asks until there is an answer: a service starts, or changes its leader. */
async function answer(url: string): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    const response = await fetch(url, { method: 'POST', body: '"hamlet"' }).catch(() => undefined);
    const text = await response?.text();
    if (response?.status === 200 && text !== undefined) return text;
    assert.ok(attempt < 300, `${url}: ${response?.status} ${text}`);
    await sleep(100);
  }
}

/**
 * A client that keeps its connection, and always has requests under way. Resolves with the first
 * answer.
 */
async function keepBusy(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1');
  const request =
    'POST /v1/services/shows/free HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n"x"';
  socket.write(request.repeat(10));
  socket.on('data', () => socket.write(request));
  socket.on('error', () => {});
  await once(socket, 'data');
}
