// Whether a process ends by itself, as a script sees it that awaits a node at its top level.
// Slow: it waits for processes to end.
// Alone: it awaits at the top level, so a shared process could end before its tests.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';

const script = `
import { openNode } from '${import.meta.resolve('../../../src/index.ts')}';
import { staticDiscovery } from '${import.meta.resolve('../../../src/discovery/static.ts')}';
import { memoryNetwork } from '${import.meta.resolve('../../../src/transport/memory.ts')}';
import { memoryWal } from '${import.meta.resolve('../../../src/wal/memory.ts')}';

const open = (stateMachine) => openNode({
  nodeId: 'a',
  listen: 'a:1',
  wal: memoryWal(),
  transport: memoryNetwork().transport(),
  discovery: staticDiscovery({ a: 'a:1' }),
  partitions: 1,
  stateMachine,
});
const node = await open(() => ({ apply: (entries) => entries.map(({ type }) => type) }));
console.log((await node.replicate(1, 'written', new Uint8Array())).result);
await node.close();
await open(() => { throw new Error('no machine'); }).catch(({ message }) => console.log(message));
`;

test('an open node keeps its process alive until it is closed; one that did not open does not', async () => {
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '--eval', script],
    { timeout: 60_000 },
  );
  assert.deepEqual(stdout.split('\n'), ['written', 'no machine', '']);
});
