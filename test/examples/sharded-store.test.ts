// The sharded store on LevelDB keeps the contract, and loses no write when its nodes are killed.
// It uses the built package: `npm test` builds first.
// Slow: it opens many databases, and starts and kills processes.

import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { stateMachineContract } from 'kommander/testing';
import { Shard } from '../../examples/sharded-store/shard.ts';
import { NodeProcess } from '../support/node-process.ts';
import { inDirectory, read, withFreePorts } from '../support/pages.ts';
import { until } from '../support/until.ts';

/** Records its transactions, so that a copy can be given any of them. */
class RecordedShard extends Shard {
  readonly writes: { isSynced: boolean; repeat(db: Shard['db']): Promise<void> }[] = [];

  override async openReplicaStore(directory: string): Promise<void> {
    await super.openReplicaStore(directory);
    this.db.on('clear', (range: object) =>
      this.writes.push({ isSynced: false, repeat: (db) => db.clear(range) }),
    );
    this.db.on('write', (batch: { type: 'put'; key: string; value: string; sync?: boolean }[]) => {
      const changes = batch.map(({ type, key, value }) => ({ type, key, value }));
      this.writes.push({ isSynced: batch[0]?.sync === true, repeat: (db) => db.batch(changes) });
    });
  }
}

stateMachineContract<RecordedShard>(
  { test },
  async () => ({
    machine: () => new RecordedShard(),
    command: (random) => ({
      type: ['put', 'append', 'delete'][random.below(5)] ?? 'append',
      data: Buffer.from(JSON.stringify([`key-${random.below(40)}`, 'é\n'.repeat(random.below(9))])),
    }),
    query: (random) => Buffer.from(`key-${random.below(40)}`),
    state: ({ db }) => db.iterator({ lt: 'index' }).all(),
    // The power fails after any write of `work`. LevelDB may then lose every write that was not
    // synced itself, even if a later one was.
    async losePower({ writes }, work, newMachine) {
      const firstCount = writes.length;
      await work();
      const survivors = [];
      for (let count = firstCount; count <= writes.length; count++) {
        const survivor = await newMachine();
        for (const write of writes.slice(0, count))
          if (write.isSynced) await write.repeat(survivor.db);
        survivors.push(survivor);
      }
      return survivors;
    },
  }),
  { ranges: true, seeds: [1], commandsPerSeed: 80 },
);

test('the manual shows the machine of the example', () => {
  assert.ok(
    read('docs/low-level/machines-on-disk.md').includes(read('examples/sharded-store/shard.ts')),
  );
});

test('every append counts once through a split, kills and a lost store', async () => {
  await inDirectory(async (cwd) => {
    const main = await withFreePorts(read('examples/sharded-store/main.ts'));
    await writeFile(path.join(cwd, 'main.ts'), main);
    await writeFile(path.join(cwd, 'shard.ts'), read('examples/sharded-store/shard.ts'));
    const urls = main.match(/http:\/\/[\d.:]+/g) ?? [];
    let turn = 0;
    const send = (route: string, init?: RequestInit, url?: string) =>
      until(`${route} is answered`, async () => {
        try {
          const response = await fetch(`${url ?? urls[turn++ % 3]}/${route}`, init);
          const text = await response.text();
          return response.ok ? text : new Error(text);
        } catch (cause) {
          return new Error('no answer', { cause });
        }
      });
    const values = new Map(Array.from({ length: 8 }, (_, at) => [`keys/key-${at}`, '']));
    const appendDuring = async (work: () => Promise<unknown>): Promise<void> => {
      let isDone = false;
      const appending = [...values.keys()].map(async (route) => {
        while (!isDone) {
          const body = `${turn++},`;
          const init = { method: 'POST', body, headers: { 'idempotency-key': body } };
          for (const _ of ['first', 'again']) await send(route, init);
          values.set(route, values.get(route) + body);
        }
      });
      await Promise.all([work().finally(() => (isDone = true)), ...appending]);
    };

    const all = new NodeProcess(['main.ts'], { cwd });
    try {
      await appendDuring(async () => {});
      await appendDuring(async () =>
        assert.match(await send('split/1', { method: 'POST' }), /^\[1,2/),
      );
      const operatorsUrl = `http://${/listen: '(.*?)'/.exec(main)?.[1]}`;
      assert.match(await send('v1/explain', {}, operatorsUrl), /"findings"/);
      assert.match(await send('', { headers: { accept: 'text/html' } }, operatorsUrl), /<html/);
    } finally {
      assert.equal(await all.end('SIGTERM'), 0);
    }

    await using started = new AsyncDisposableStack();
    const start = (nodeId: string) => started.use(new NodeProcess(['main.ts', nodeId], { cwd }));
    const nodes = new Map(['a', 'b', 'c'].map((nodeId) => [nodeId, start(nodeId)]));
    for (const victims of [['a'], ['b'], ['a', 'b', 'c']])
      await appendDuring(async () => {
        for (const url of urls) await send('keys/key-0', {}, url);
        for (const nodeId of victims) await nodes.get(nodeId)?.end('SIGKILL');
        if (victims[0] === 'b')
          await rm(path.join(cwd, '.kommander/sharded-store/b/state'), { recursive: true });
        for (const nodeId of victims) nodes.set(nodeId, start(nodeId));
      });
    for (const url of urls)
      for (const [route, value] of values)
        assert.equal(JSON.parse(await send(route, {}, url)), value);
  });
});
