// The programs of the documentation run. In a guide, a fence ```ts run is code that runs: all of
// them on one page are one program, in their order, until ```ts run new begins another. The ```text
// output fences are what it prints. A fence ```ts file=NAME is a file that a test of its own runs.
// (```sh run is docs-commands.test.ts's matter.) A guide has no other code. They use the built
// package: `npm test` builds first.

import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { NodeStatus } from '../src/node/shared/api/node.ts';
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

const pages = [...guides, 'docs/reference/client.md', 'docs/reference/transactions.md'];

/** The number of fragments in a guide that are compiled only. */
const fragmentCounts: Readonly<Record<string, number>> = {
  'docs/build/testing.md': 1,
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
  'docs/start/first-service.md file=server.ts',
  'docs/start/first-service.md file=app.ts needs=fastify',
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

for (const guide of pages) {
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

test('the service of the first guide serves from three processes, survives a kill, and ends in order under load', async () => {
  await inDirectory(async (directory) => {
    for (const [name, text] of filesOf('docs/start/first-service.md'))
      await writeFile(path.join(directory, name), await withFreePorts(text));
    for (const free of ['3\n', '6\n']) assert.equal(await runProgram(directory, 'try.ts'), free);
    const services = new Map<string, { readonly child: ChildProcess; readonly port: number }>();
    try {
      const nodeIds = ['a', 'b', 'c'];
      for (const [at, port] of (await freePorts(nodeIds.length)).entries()) {
        const nodeId = nodeIds[at] ?? '';
        const args = [quickStart, 'server.ts', nodeId, String(port)];
        const child = spawn(process.execPath, args, { cwd: directory });
        child.stdout.resume();
        child.stderr.pipe(process.stderr);
        services.set(nodeId, { child, port });
      }
      const ask = (nodeId: string, to: string, method = 'GET'): Promise<string> =>
        answer(`http://127.0.0.1:${services.get(nodeId)?.port}${to}`, method);
      assert.equal(await ask('b', '/hamlet'), '0\n');
      assert.equal(await ask('a', '/hamlet/offer/5', 'POST'), '"ok"\n');
      assert.match(await ask('b', '/hamlet/book/2', 'POST'), /^{"ticket":"[\w-]{36}","free":3}\n$/);
      const refusal = await ask('c', '/hamlet/book/4', 'POST');
      assert.equal(refusal, 'KommanderError: book was refused: SOLD_OUT\n');
      const status = JSON.parse(await ask('a', '/')) as NodeStatus;
      assert.equal(status.state, 'running');
      const leader = status.partitions.at(-1)?.leader ?? '';
      services.get(leader)?.child.kill('SIGKILL');
      const left = [...services.keys()].filter((nodeId) => nodeId !== leader);
      for (const nodeId of left) assert.equal(await ask(nodeId, '/hamlet'), '3\n');
      await Promise.all(left.map((nodeId) => keepBusy(services.get(nodeId)?.port ?? 0)));
      const ended = left.map((nodeId) => endOf(services.get(nodeId)?.child));
      for (const nodeId of left) services.get(nodeId)?.child.kill('SIGTERM');
      assert.deepEqual(await Promise.all(ended), [0, 0]);
    } finally {
      for (const { child } of services.values()) child.kill('SIGKILL');
    }
  });
});

/** Asks until there is a result or a refusal: a service starts, or changes its leader. */
async function answer(url: string, method: string): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    const response = await fetch(url, { method }).catch(() => undefined);
    const text = await response?.text();
    if ([200, 409].includes(response?.status ?? 0) && text !== undefined) return text;
    assert.ok(attempt < 300, `${method} ${url}: ${response?.status} ${text}`);
    // What is open may have been written: the test would count it twice.
    const isOpen = method === 'POST' && /OUTCOME_UNKNOWN|PROPOSAL_TIMEOUT/.test(text ?? '');
    assert.ok(!isOpen, text);
    await sleep(100);
  }
}

/**
 * A client that keeps its connection, and always has requests under way. Resolves with the first
 * answer.
 */
async function keepBusy(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1');
  const request = 'GET /hamlet HTTP/1.1\r\nhost: localhost\r\n\r\n';
  socket.write(request.repeat(10));
  socket.on('data', () => socket.write(request));
  socket.on('error', () => {});
  await once(socket, 'data');
}
