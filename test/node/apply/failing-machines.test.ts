// What a node answers to programs that call it, when its state machine does not do its part.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import type { NodeCalls } from '../../../src/ports/calls.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { encodeRequest } from '../../../src/services/service/formats.ts';
import { valueCall } from '../../../src/services/service/state-values.ts';
import { sqlCall } from '../../../src/services/service/tables.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { openNode } from '../../../src/whole-node/node.ts';

const endpoint = '127.0.0.1:1';

interface Called extends AsyncDisposable {
  readonly calls: NodeCalls;
}

async function openCalled(machine: StateMachine): Promise<Called> {
  const transport = memoryNetwork().transport();
  let calls: NodeCalls | undefined;
  const node = await openNode({
    ...{ nodeId: 'a', listen: endpoint, wal: memoryWal() },
    discovery: staticDiscovery({ a: endpoint }),
    transport: {
      ...transport,
      open(context) {
        calls = context.calls;
        return transport.open(context);
      },
    },
    stateMachine: () => machine,
  });
  await node.waitForLeader(1);
  return {
    calls: must(calls, 'the transport was opened'),
    [Symbol.asyncDispose]: () => node.close(),
  };
}

test('an accepts() that promises its answer accepts nothing, and its failure harms nobody', async () => {
  const accepts = (async () => {
    throw new Error('no command');
  }) as unknown as () => boolean;
  await using called = await openCalled({ apply: () => {}, accepts });
  const written = called.calls.propose({ partitionId: 1, type: 'any', data: new Uint8Array(1) });
  await assert.rejects(written, { code: 'REQUEST_REFUSED', message: /promise/ });
  // A rejection that nobody takes is told behind the turn, and ends the process.
  await new Promise((resolve) => setImmediate(resolve));
});

test('a query that is never answered ends with its caller', async () => {
  await using called = await openCalled({ apply: () => {}, query: () => new Promise(() => {}) });
  const leaving = new AbortController();
  const read = called.calls.read({
    ...{ partitionId: 1, query: new Uint8Array(1), consistency: 'linearizable' },
    signal: leaving.signal,
  });
  setTimeout(() => leaving.abort(), 100);
  await assert.rejects(read, { code: 'ABORTED', mayHaveCommitted: false });
});

test('the queries by which operators read any data are not for programs', async () => {
  await using called = await openCalled({ apply: () => {}, query: (request) => request });
  const read = (name: string) => {
    const query = encodeRequest({ name, key: '', firstVersion: 1, lastVersion: 1, inputs: [] }, 0);
    return called.calls.read({ partitionId: 1, query, consistency: 'linearizable' });
  };
  await read('free');
  for (const name of [sqlCall, valueCall])
    await assert.rejects(read(name), { code: 'REQUEST_REFUSED' });
  const call = {
    name: 'free',
    key: '',
    firstVersion: 1,
    lastVersion: 1,
    inputs: [],
    caller: 'ada',
  };
  const asAda = { partitionId: 1, query: encodeRequest(call, 0, true) };
  await assert.rejects(called.calls.read({ ...asAda, consistency: 'linearizable' }), {
    code: 'REQUEST_REFUSED',
  });
});
