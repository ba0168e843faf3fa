// Servers that stand in for the peer from which a repair fetches entries.

import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { TestContext } from 'node:test';

/** A server that passes on what `url` says, changed. */
export async function standIn(
  t: TestContext,
  url: string,
  item: string | RegExp,
  replace: string,
): Promise<string> {
  return serving(t, async (path) => {
    const answer = await fetch(url + path);
    return { body: Buffer.from((await answer.text()).replace(item, replace)) };
  });
}

interface Served {
  readonly body: Uint8Array;
  readonly cluster?: string;
  /** The connection ends before the last byte. */
  readonly isCut?: boolean;
}

export async function serving(
  t: TestContext,
  answer: (path: string) => Promise<Served>,
): Promise<string> {
  const server = createServer((request, response) => {
    void answer(request.url ?? '').then(({ body, cluster = 'x', isCut = false }) => {
      const length = body.byteLength + (isCut ? 1 : 0);
      response.writeHead(200, { 'kommander-cluster': cluster, 'content-length': length });
      if (isCut) response.write(body, () => response.destroy());
      else response.end(body);
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => {
    server.closeAllConnections();
    server.close();
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
