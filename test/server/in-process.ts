// Servers inside the process of the test, with the options of `kommander serve`: for nodes that
// only have to be there and to answer. Nodes that are killed are processes: `node-process.ts`.

import type { TestContext } from 'node:test';
import { readServeOptions, type ServeOptions } from '../../src/server/options/serve.ts';
import { openServer, type Server } from '../../src/server/serve/serve.ts';
import { freePorts } from '../support/ports.ts';
import { until } from '../support/until.ts';
import { isReady, serveOptions } from './support.ts';

/** Where a server of a test is asked, wherever it runs. */
export interface ServerPlace {
  readonly nodeId: string;
  readonly url: string;
}

/** Opens servers with the same calls as processes are started with, and closes them in order. */
export class ServersInProcess implements AsyncDisposable {
  readonly #opened: Server[] = [];

  /** @param flags as for the command `serve`, by their names in a settings file */
  async open(nodeId: string, flags: Readonly<Record<string, string>>): Promise<ServerPlace> {
    const options = readServeOptions({ flags: { nodeId, ...flags }, environment: {} });
    const server = await openServer(options, () => {});
    this.#opened.push(server);
    return { nodeId, url: `http://${server.http}` };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#opened.splice(0).map((server) => server.close()));
  }
}

/** A cluster of one server, until the test ends. @returns its URL, when it is ready */
export async function singleServer(
  t: TestContext,
  changes: Partial<ServeOptions> = {},
): Promise<string> {
  const members = { a: `127.0.0.1:${(await freePorts(1))[0]}` };
  const server = await openServer(serveOptions('a', members, changes), () => {});
  t.after(() => server.close());
  const url = `http://${server.http}`;
  await until('the server is ready', () => isReady(url));
  return url;
}
