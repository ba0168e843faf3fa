// Node.js 22 cannot parse `using`, with which the tests close what they open. There
// the test scripts load this file with --import, which rewrites the files that have one. The
// package needs nothing like it: the compiler has rewritten those of its own.

import { readFileSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { transformSync } from 'esbuild';

registerHooks({
  load(url, context, nextLoad) {
    const source = /^file:.*\.ts$/.test(url) ? readFileSync(new URL(url), 'utf8') : '';
    if (!/\busing \w+ =/.test(source)) return nextLoad(url, context);
    const { code } = transformSync(source, { loader: 'ts', target: 'node22', sourcefile: url });
    return { format: 'module', source: code, shortCircuit: true };
  },
});

/** It lacks this class too. The tests of services and SQLite need only `use`. */
class Stack {
  readonly #resources: AsyncDisposable[] = [];

  use<Resource extends AsyncDisposable>(resource: Resource): Resource {
    this.#resources.push(resource);
    return resource;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const resource of this.#resources.splice(0).reverse())
      await resource[Symbol.asyncDispose]();
  }
}
Object.assign(globalThis, { AsyncDisposableStack: Stack });
