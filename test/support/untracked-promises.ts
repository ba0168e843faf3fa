// Node's test runner follows every promise, to know to which test an unexpected error belongs. That
// is up to half of what a test costs that awaits much. The runner needs it while files declare
// tests inside of others; from then on it is switched off. An error that nobody awaits fails the
// run as before. Loaded by `scripts/test-runner.mjs` with --import.

import { type AsyncHook, createHook } from 'node:async_hooks';

type Enable = (this: AsyncHook) => AsyncHook;

const prototype = Object.getPrototypeOf(createHook({})) as { enable: Enable };
const { enable } = prototype;

prototype.enable = function (this: AsyncHook): AsyncHook {
  if (isOfRunner(this)) {
    prototype.enable = enable;
    setImmediate(() => this.disable());
  }
  return enable.call(this);
};

/** It is the only one that also wants to hear when a promise is gone. */
function isOfRunner(hook: AsyncHook): boolean {
  return Object.getOwnPropertySymbols(hook).some(
    (symbol) => symbol.description === 'destroy' && typeof Reflect.get(hook, symbol) === 'function',
  );
}
