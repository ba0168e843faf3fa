// Keeps compression out of the thread pool, where real time would decide the order of events.

import { syncBuiltinESMExports } from 'node:module';
import zlib from 'node:zlib';

/** For the rest of this process. */
export function compressInline(): void {
  const inline =
    (work: typeof zlib.deflateRawSync) =>
    (bytes: Uint8Array, options: zlib.ZlibOptions, done: zlib.CompressCallback): void =>
      done(null, work(bytes, options));
  Object.assign(zlib, {
    deflateRaw: inline(zlib.deflateRawSync),
    inflateRaw: inline(zlib.inflateRawSync),
  });
  syncBuiltinESMExports();
}
