// A node of the benchmark `overload`, whose one command blocks its thread.

import { join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import type * as Library from '../../src/index.ts';
import { answerParent } from './answering.ts';
import { importFrom } from './side-process.ts';

export interface OverloadRequests {
  /** Replies with the URL of its HTTP port. */
  readonly open: {
    readonly request: { nodeId: string; members: Record<string, string>; data: string };
    readonly reply: string;
  };
}

const costMs = 2;

answerParent<OverloadRequests>({
  async open(options) {
    const library = join(import.meta.dirname, '../../dist');
    const { command, defineMachine, openNode } = await importFrom<typeof Library>(
      library,
      'index.js',
    );
    const never = new Int32Array(new SharedArrayBuffer(4));
    const validate = (value: unknown) => ({ value });
    const input = { '~standard': { version: 1, vendor: 'benchmark', validate } } as const;
    const costly = defineMachine({
      initial: () => ({ count: 0 }),
      commands: {
        add: command({ input, public: true }, (state: { count: number }) => {
          Atomics.wait(never, 0, 0, costMs);
          state.count += 1;
        }),
      },
    });
    const node = await openNode({
      ...options,
      machines: { costly },
      http: { listen: '127.0.0.1:0' },
      logger() {},
    });
    await node.waitForReady({ timeoutMs: 30_000 });
    return must(node.http?.url, 'the node has a port');
  },
});
