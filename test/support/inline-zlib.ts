// Keeps compression out of the thread pool, where real time would decide the order of events.

import { syncBuiltinESMExports } from 'node:module';
import type { TestContext } from 'node:test';
import zlib from 'node:zlib';

/** Until the test ends. `t.mock` would keep every argument, which is too much for a long test. */
export function compressInline(t: TestContext): void {
  const { deflateRaw, inflateRaw } = zlib;
  const inline =
    (work: typeof zlib.deflateRawSync) =>
    (bytes: Uint8Array, options: zlib.ZlibOptions, done: zlib.CompressCallback): void =>
      done(null, work(bytes, options));
  const use = (functions: object): void => {
    Object.assign(zlib, functions);
    syncBuiltinESMExports();
  };
  use({ deflateRaw: inline(zlib.deflateRawSync), inflateRaw: inline(zlib.inflateRawSync) });
  t.after(() => use({ deflateRaw, inflateRaw }));
}
