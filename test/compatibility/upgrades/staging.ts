// Runs servers in this process on the directories that a release has left, and calls them.

import { createHash } from 'node:crypto';
import { Socket, type TcpNetConnectOpts } from 'node:net';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type Client, createClient } from '../../../src/client/with-recipes.ts';
import { restoreBackup } from '../../../src/index.ts';
import type { ServeOptions } from '../../../src/server/options/serve.ts';
import type { Server } from '../../../src/server/serve/serve.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { allReady } from '../../support/ready.ts';
import { realNodes } from '../../support/real-nodes.ts';
import { patient } from './openings.ts';

/**
 * Gives the nodes addresses. The directories remember others, at which anything may listen on this
 * machine, so connections between nodes fail unless they go to one of the new addresses.
 */
export async function stage(t: TestContext, directory: string, nodeIds: readonly string[]) {
  const nodes = await realNodes(nodeIds, t);
  const { members } = nodes;
  const own = new Set(Object.values(members));
  const connect: (...given: never[]) => Socket = Reflect.get(Socket.prototype, 'connect');
  t.mock.method(Socket.prototype, 'connect', function (this: Socket, ...given: unknown[]) {
    const { host, port } = given.flat()[0] as Partial<TcpNetConnectOpts>;
    // Without a port, it is the socket that locks a directory.
    if (port === undefined || own.has(`${host}:${port}`))
      return Reflect.apply(connect, this, given) as Socket;
    setImmediate(() => this.destroy(new Error('nobody listens at the old address')));
    return Object.assign(this, { connecting: true });
  });
  async function open(nodeId: string, how: Partial<ServeOptions>): Promise<Server> {
    const store = { wal: undefined, data: join(directory, nodeId) };
    const server = await nodes.serve(nodeId, { ...store, ...how });
    own.add(server.http);
    await allReady([server]);
    return server;
  }
  /** Opens a cluster of this node alone, from the backup. */
  async function restore(nodeId: string, how: Partial<ServeOptions> = {}): Promise<Server> {
    const alone = { [nodeId]: must(members[nodeId], 'it has an address') };
    const wal = durableWal({ path: join(directory, nodeId) });
    await restoreBackup({ directory: join(directory, 'backup'), wal, nodeId, members: alone });
    return await open(nodeId, { members: alone, ...how });
  }
  return { members, open, restore };
}

/** Repeats the request while leaders change. @param path below `/v1/` */
export async function answerOf(
  { http }: Server,
  path: string,
  init: RequestInit,
): Promise<Response> {
  for (let attempt = 1; ; attempt++) {
    const answer = await fetch(`http://${http}/v1/${path}`, init);
    if (answer.status < 503 || attempt === 10) return answer;
    await answer.text();
  }
}

export function clientOf({ http }: Server): Client {
  return createClient({ urls: [`http://${http}`], ...patient });
}

export function digestOf(value: string | Uint8Array): string {
  return createHash('sha256').update(value).digest('hex');
}
