// Nodes in this process that serve their machines at real ports.

import type { Client, ClientOptions } from '../../../src/client/with-recipes.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import {
  type KommanderNode,
  type NodeOptions,
  type ObservedEvent,
  openNode,
} from '../../../src/index.ts';
import type { StartOptions } from '../../../src/open/options.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';

export const fullToken = 'full-token-of-the-backend-0123456789';
export const namedToken = 'token-with-an-id-0123456789';
export const prefixToken = 'token-for-one-prefix-0123456789abc';

export interface Ports {
  readonly nodes: readonly KommanderNode[];
  readonly urls: readonly string[];
  readonly events: readonly ObservedEvent[];
  client(options?: Partial<ClientOptions>): Client;
  /** Sends plain JSON to the first node. */
  post(path: string, body?: string, headers?: Record<string, string>): Promise<Response>;
  close(): Promise<void>;
}

/** @param optionsOfNodes for each node */
export async function openPorts(
  ...optionsOfNodes: Partial<NodeOptions & Pick<StartOptions, 'http'>>[]
): Promise<Ports> {
  const network = memoryNetwork();
  const events: ObservedEvent[] = [];
  const members = Object.fromEntries(optionsOfNodes.map((_, at) => [`n${at}`, `n${at}:1`]));
  const tokens = [
    fullToken,
    `${namedToken} id=back%20office`,
    `${prefixToken} write=own/ read=seen/`,
  ];
  const nodes = await Promise.all(
    optionsOfNodes.map((options, at) =>
      openNode({
        nodeId: `n${at}`,
        listen: `n${at}:1`,
        members,
        wal: memoryWal(),
        transport: network.transport(),
        logger: (event) => void events.push(event),
        http: { listen: '127.0.0.1:0', tokens },
        ...options,
      }),
    ),
  );
  const urls = nodes.map((node) => node.http?.url ?? '');
  return {
    nodes,
    urls,
    events,
    client: (options) => createClient({ urls, token: fullToken, ...options }),
    post: (path, body, headers) =>
      fetch(`${urls[0]}${path}`, {
        method: 'POST',
        body: body ?? null,
        headers: { authorization: `Bearer ${fullToken}`, ...headers },
      }),
    close: async () => {
      await Promise.all(nodes.map((node) => node.close()));
    },
  };
}
