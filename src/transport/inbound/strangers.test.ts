// Every network transport carries the data directories of a handshake to the node's checks.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KommanderError } from '../../base/errors.ts';
import type { Caller } from '../../ports/directories.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { drawNonce } from '../../time/seed.ts';
import { systemClock } from '../../time/system-clock.ts';
import { grpcTransport } from '../grpc.ts';
import { restTransport } from '../rest.ts';
import { socketTransport } from '../socket.ts';

const ours = Array.from({ length: 10 }, drawNonce);

for (const makeTransport of [socketTransport, grpcTransport, restTransport])
  test(`${makeTransport.name} refuses a twin, and gives a stranger's place to the member`, async (context) => {
    const open = async (nodeId: string, directories: string[] | undefined) => {
      const transport = makeTransport();
      context.after(() => transport.close());
      const reached = Promise.withResolvers<void>();
      const refused = Promise.withResolvers<KommanderError>();
      const heard = Promise.withResolvers<Caller | undefined>();
      const endpoint = await transport.open({
        identity: { clusterId: 'same', nodeId, incarnation: 1, startId: drawNonce() },
        listen: '127.0.0.1:0',
        clock: systemClock,
        observer: () => {},
        calls: fakeCalls(),
        _directories: {
          namedTo: () => directories,
          isOfOtherCluster: (caller) => caller.directories?.[0] === 'twin',
          displaces: (caller) => caller.directories?.[0] === ours[0],
        },
        receive: (_from, _lane, _frame, sender) => heard.resolve(sender),
        reachable: (_peer, isUp) => isUp && reached.resolve(),
        refused: (_peer, error) => refused.resolve(error),
      });
      const outcome = Promise.race([reached.promise, refused.promise.then(({ code }) => code)]);
      return { transport, endpoint, outcome, refused: refused.promise, heard: heard.promise };
    };
    const a = await open('a', ours);
    const call = async (directories?: string[]) => {
      const b = await open('b', directories);
      b.transport.setPeer('a', a.endpoint);
      return { ...b, code: await b.outcome };
    };
    assert.equal((await call(['twin', 'other'])).code, 'WRONG_CLUSTER');
    const stranger = await call();
    const member = await call(ours);
    assert.deepEqual([stranger.code, member.code], [undefined, undefined]);
    // Without directories, nothing tells a copy from a healthy node that must not stop.
    assert.equal((await stranger.refused).code, 'WRONG_NODE');
    assert.equal((await call(['copy'])).code, 'NODE_COPIED');
    const item = { kind: 'call', requestId: 1, topic: 'any', bytes: new Uint8Array() } as const;
    member.transport.send('a', 'control', { timestamp: 1, items: [item] });
    assert.deepEqual((await a.heard)?.directories, ours);
  });
