// A start that replays commands warns exactly if they ran under another runtime: after a restart,
// and after a restore.
// Slow: a node records all of its runtime only under a real clock.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { utf8Bytes } from '../../../src/base/bytes.ts';
import { openNode, restoreBackup, saveBackup } from '../../../src/index.ts';
import { metaKeys } from '../../../src/node/shared/formats/meta.ts';
import { currentRuntime } from '../../../src/ports/runtime.ts';
import { segmentWal } from '../../../src/wal/segment.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { pretending } from '../../support/other-platform.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

async function hosts(t: TestContext) {
  const root = temporaryDirectory(t);
  const [port] = await freePorts(1);
  const member = { nodeId: 'a', members: { a: `127.0.0.1:${port}` } };
  const walOf = (name: string) => segmentWal({ path: join(root, name) });
  const start = async (name: string, arch: string, more = {}) => {
    const warnings: string[] = [];
    const node = await pretending('arch', arch, () =>
      openNode({
        ...{ ...member, ...more, tickMs: 20, data: join(root, name) },
        // Without snapshots, every start and every restore replays.
        stateMachine: () => ({ apply() {} }),
        logger({ name: event, fields }) {
          if (event === 'replayed-under-other-runtime') warnings.push(String(fields.before));
        },
      }),
    );
    t.after(() => node.close());
    await node.replicate(1, 'trip', utf8Bytes(arch), { retry: true });
    return { node, warnings };
  };
  const warningsAt = async (name: string, arch: string): Promise<string> => {
    const { node, warnings } = await start(name, arch);
    await node.close();
    return warnings.join();
  };
  let count = 0;
  const restoredOn = async (arch: string, from: string | ReturnType<typeof memoryStore>) => {
    const name = `restored-${++count}`;
    await restoreBackup({ ...member, from, wal: walOf(name) });
    const warnings = await warningsAt(name, arch);
    assert.equal(await warningsAt(name, arch), '', 'the second start is quiet');
    return warnings;
  };
  return { root, walOf, start, warningsAt, restoredOn };
}

test('another C library is warned of, and the store of an earlier release is not', async (t) => {
  const { walOf, warningsAt } = await hosts(t);
  const after = async (fullRuntime: string | undefined): Promise<string> => {
    const wal = walOf('a');
    await wal.open();
    const bytes = fullRuntime === undefined ? undefined : utf8Bytes(fullRuntime);
    await wal.write({ writes: [], meta: new Map([[metaKeys.fullRuntime, bytes]]), sync: true });
    await wal.close();
    return await warningsAt('a', process.arch);
  };
  assert.equal(await warningsAt('a', process.arch), '');
  const other = `${currentRuntime().shortName} with glibc 1.0`;
  assert.equal(await after(other), other);
  assert.equal(await after(undefined), '');
  assert.equal(await after('Node.js 1.0.0, before a downgrade'), '');
  assert.equal(await warningsAt('a', 's390x'), currentRuntime().name);
});

test('the restore of a single backup warns only on another processor', async (t) => {
  const { root, start, restoredOn } = await hosts(t);
  const { node } = await start('a', 'x64');
  const directory = join(root, 'backup');
  await saveBackup(node.backup(), directory);
  await node.close();
  assert.equal(await restoredOn('x64', directory), '');
  assert.match(await restoredOn('arm64', directory), /^Node.js .* x64/);
});

test('a continuous backup knows both runtimes of a cluster that has moved', async (t) => {
  const { start, restoredOn } = await hosts(t);
  const to = memoryStore();
  const writeOn = async (arch: string): Promise<void> => {
    const { node } = await start('a', arch, { backup: { to } });
    const writtenMs = Date.now();
    await until('the write is in the backup', async () => {
      await node.replicate(1, 'trip', utf8Bytes(arch), { retry: true });
      return (node.status().backup?.newestCutMs ?? 0) > writtenMs;
    });
    await node.close();
  };
  await writeOn('x64');
  assert.equal(await restoredOn('x64', to), '');
  assert.match(await restoredOn('arm64', to), new RegExp(`^node ${process.versions.node} .* x64`));
  await writeOn('arm64');
  for (const arch of ['x64', 'arm64'])
    assert.match(await restoredOn(arch, to), / x64.* and .* arm64/);
});
