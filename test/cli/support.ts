// What the tests of the command line share: scripted nodes, and lines of JSON.

import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import type { TestContext } from 'node:test';

/** @returns its URL */
export async function scriptedNode(
  t: TestContext,
  answer: (request: IncomingMessage, response: ServerResponse, body: string) => unknown,
): Promise<string> {
  const server = createServer((request, response) => {
    void text(request).then(
      (body) => answer(request, response, body),
      () => response.destroy(),
    );
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** @throws SyntaxError a line is not JSON */
export function jsonLines(printed: string): Record<string, unknown>[] {
  return (printed.match(/.*\n|.+/g) ?? []).map(
    (line) => JSON.parse(line) as Record<string, unknown>,
  );
}
