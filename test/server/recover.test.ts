// `kommander recover` on the directories of servers, one of each engine.
// Slow: it waits for the real time-outs of a lost cluster.

import assert from 'node:assert/strict';
import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { planText } from '../../src/cli/recover/plan-text.ts';
import type { Plan } from '../../src/offline/recovery/plan.ts';
import { openServer, type Server } from '../../src/server/serve/serve.ts';
import { finishedSuffix } from '../../src/wal/snapshots/snapshot-files.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { allReady, isReady } from '../support/ready.ts';
import {
  batchOf,
  damageFile,
  entriesFrom,
  fillStore,
  fingerprint,
} from '../support/stored-directory.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';
import { serveOptions } from './support.ts';

async function recover(
  parameters: readonly string[],
  code: number,
  printed: RegExp,
): Promise<string> {
  const outcome = await runCommand(['recover', ...parameters]);
  assert.match(outcome.stdout + outcome.stderr, printed);
  assert.equal(outcome.code, code);
  return outcome.stdout;
}

test('a cluster is planned, confirmed, built and verified, and nothing is overwritten', async (t) => {
  expectWarnings(t, 'node-failed');
  const running: Server[] = [];
  const stop = (): Promise<unknown> =>
    Promise.all(running.splice(0).map((server) => server.close()));
  t.after(stop);
  const root = temporaryDirectory(t);
  const at = (name: string): string => join(root, name);
  const [a = '', b = '', c = ''] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const start = async (...given: Parameters<typeof serveOptions>): Promise<Server> => {
    const server = await openServer({ ...serveOptions(...given), partitions: 1 }, () => {});
    running.push(server);
    return server;
  };
  const engines = { a: 'rocksdb', b: 'sqlite', c: 'segment' } as const;
  const startOld = (id: keyof typeof engines): Promise<Server> =>
    start(id, { a, b, c }, { data: at(id), wal: engines[id] });
  const urlOf = (server: Server): string => `http://${server.http}`;
  const old = await Promise.all([startOld('a'), startOld('b'), startOld('c')]);
  await allReady(old);
  const put = (key: string): Promise<void> =>
    until(
      'the key is written',
      async () =>
        (await fetch(`${urlOf(old[0])}/v1/kv/${key}`, { method: 'PUT', body: `value of ${key}` }))
          .ok,
    );
  await put('early');
  await old[0].node.checkpoint(1);
  for (const id of 'abc')
    await until(`${id} has its snapshot`, async () =>
      (await readdir(at(`${id}/snapshots`)).catch(() => [])).some((name) =>
        name.endsWith(finishedSuffix),
      ),
    );
  await put('late');
  // Partition 0 has an election of its own, and no log before that.
  for (const { node } of old) await Promise.all([node.read(0), node.read(1)]);

  const file = at('plan.json');
  const plan = ['plan', at('a'), at('b'), at('c'), '--members', `x=${a},y=${b}`, '--out', file];
  await recover(plan, 1, /is open: stop the node/);
  await stop();
  const before = await Promise.all(['a', 'b', 'c'].map((id) => fingerprint(at(id))));
  const { id, logs } = JSON.parse(
    await recover([...plan, '--output', 'json'], 0, /"complete"/),
  ) as Plan;
  await recover(plan, 0, /still has a quorum/);
  await recover(plan.toSpliced(1, 2), 2, /exists, and does not have this plan/);

  const apply = ['apply', file, '--out', at('new'), '--confirm', id];
  await recover([...apply.slice(0, -2), '--output', 'json'], 2, /pass its id with --confirm/);
  await recover(apply.with(-1, 'yes'), 2, /"yes" is not its id/);
  await recover(apply.with(3, at('a')), 2, /into the directory of survivor a/);
  await mkdir(at('used/y/mine'), { recursive: true });
  await recover(apply.with(3, at('used')), 2, /is not empty/);
  await writeFile(at('edited.json'), (await readFile(file, 'utf8')).replace('"x"', '"z"'));
  await recover(apply.with(1, at('edited.json')), 1, /was changed/);
  await recover(apply, 0, /serve --node-id y .* --partitions 1 /);

  // As after a crash while y was built.
  const finished = await fingerprint(at('new/x'));
  await rename(at('new/y'), at(`new/y.unfinished-${id}`));
  await recover([...apply, '--wal', 'segment', '--output', 'json'], 0, /^{.*"directories".*}\n$/);
  assert.deepEqual((await readdir(at('new'))).sort(), ['x', 'y']);
  assert.deepEqual(await fingerprint(at('new/x')), finished);
  assert.deepEqual(await Promise.all(['a', 'b', 'c'].map((each) => fingerprint(at(each)))), before);
  await recover(['verify', file, at('new/x'), at('new/y')], 0, /node y has every entry/);

  await recover([...apply.with(3, at('bad')), '--wal', 'segment'], 0, /Made and checked/);
  await damageFile(at('bad/x/snapshots'), '', 'value of early');
  const entries = entriesFrom((logs[1]?.lastIndex ?? 0) + 1, 99, 1);
  const hardState = { term: 99, votedFor: undefined, commitIndex: 0 };
  await fillStore(
    at('bad/y'),
    (wal) => wal.write(batchOf({ entries, hardState }, true)),
    'segment',
  );
  await recover(
    ['verify', file, at('bad/x'), at('bad/y'), at('c')],
    1,
    /damaged.*\n.*partition 1: the log is not.*\n.*old cluster/,
  );

  const startNew = async (nodeId: string): Promise<string> =>
    urlOf(await start(nodeId, { x: a, y: b }, { data: at(`new/${nodeId}`), wal: undefined }));
  const x = await startNew('x');
  await recover(
    ['verify', file, '--url', x, '--output', 'json'],
    1,
    /"isVerified":false.*start all new members/,
  );
  const y = await startNew('y');
  await until(
    'x is verified',
    async () =>
      (await isReady(x)) &&
      (await runCommand(['recover', 'verify', file, '--url', `${x},${y}`])).code === 0,
  );
  await recover(['verify', file, '--url', x], 1, /not checked: y/);
  for (const key of ['early', 'late'])
    assert.equal(await (await fetch(`${x}/v1/kv/${key}`)).text(), `value of ${key}`);

  const { node } = await startOld('c');
  await until('the old node stops', async () => node.status().state === 'failed');
  await stop();
  await recover(apply.with(3, at('again')), 1, /a survivor has run/);
  await recover(apply, 2, /is not empty/);
  await damageFile(at('c/snapshots'), '', 'value of early');
  await recover(
    plan.with(-1, at('second.json')),
    0,
    /Warning, partition 1: the snapshot on c is damaged/,
  );
});

test('a plan shows the worst partitions first, and only 32 of them', () => {
  const partitions = Array.from({ length: 40 }, (_, partitionId): Plan['partitions'][number] => ({
    partitionId,
    range: { fromHash: 0, endHash: 2 ** 30 },
    outcome: partitionId === 39 ? 'lost' : 'uncertain',
    nodeId: undefined,
    commitIndex: 0,
    unconfirmedCount: partitionId === 7 ? 1 : 0,
    writtenAt: undefined,
  }));
  const ids = {
    format: 'kommander recovery plan 1',
    id: 'p',
    oldClusterId: 'o',
    newClusterId: 'n',
  } as const;
  const shown = planText({
    ...ids,
    members: ['x'],
    survivors: [],
    missing: [],
    warnings: [],
    logs: [],
    partitions,
  });
  assert.match(
    shown,
    /last write\n39 +0 … 1073741823 +lost.*and 8 more in the file.*31 and 7 more/s,
  );
  assert.match(
    shown,
    /LOST: all data of partition 39 \(25 % of the keys\).*\nMay appear: .* partition 7 /,
  );
});
