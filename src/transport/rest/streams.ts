// Receives the bodies of HTTP/2 requests with a limit, and answers in JSON.

import type { Http2Stream, ServerHttp2Stream } from 'node:http2';
import { ByteWriter } from '../../base/bytes.ts';
import type { KommanderError } from '../../base/errors.ts';
import { malformed } from '../protocol/errors.ts';

/**
 * Receives a whole body and calls `take` with it, unless the caller disconnects first.
 *
 * @param mayHold called for every chunk, with its size and the size so far; after false the rest is
 *   ignored
 */
export function readWholeBody(
  stream: Http2Stream,
  mayHold: (chunkBytes: number, bytes: number) => boolean,
  take: (body: Uint8Array) => void,
): void {
  // Chunks are copied: a buffer for each would cost up to a hundred times its bytes.
  const body = new ByteWriter();
  let isWanted = true;
  stream.on('data', (chunk: Uint8Array) => {
    if (!isWanted) return;
    isWanted = mayHold(chunk.byteLength, body.length + chunk.byteLength);
    if (isWanted) body.raw(chunk);
    else body.finish();
  });
  stream.on('end', () => {
    if (isWanted && !stream.destroyed) take(body.finish());
  });
}

/**
 * The `mayHold` of `readWholeBody` for a body of at most `bytesMax` bytes.
 * @param what the body, for the error
 */
export function bodySizeLimit(
  bytesMax: number,
  what: string,
  refuse: (error: KommanderError) => void,
): (chunkBytes: number, bytes: number) => boolean {
  return (_, bytes) => {
    if (bytes > bytesMax) refuse(malformed(`${what} has at most ${bytesMax} bytes`));
    return bytes <= bytesMax;
  };
}

export function answerJson(stream: ServerHttp2Stream, status: number, json: string): void {
  if (stream.destroyed || stream.closed) return;
  stream.respond({ ':status': status, 'content-type': 'application/json' });
  stream.end(`${json}\n`);
}
