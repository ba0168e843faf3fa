// Answers requests whose body is not wanted.

import type { OutgoingHttpHeaders, ServerHttp2Stream } from 'node:http2';

/**
 * Answers a request and closes its stream once the answer is written, even if the caller is still
 * sending. Closing earlier could cancel the answer, since only the end of a body tells when it was
 * written.
 *
 * @param text one line for people
 */
export function answerAndClose(
  stream: ServerHttp2Stream,
  headers: OutgoingHttpHeaders,
  text: string,
): void {
  stream.respond({ 'content-type': 'text/plain', ...headers });
  // The answer to HEAD has no body, and Node.js ends the stream itself.
  if (stream.writableEnded) return;
  stream.on('finish', () => stream.close());
  stream.end(`${text}\n`);
}
