// Checks that a node can listen at its two addresses, by listening there for a moment.

import { createServer } from 'node:net';
import { isLoopbackHost, parseEndpoint } from '../../base/endpoint.ts';
import { listenAt } from '../../net/index.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { type Check, failed, ok, problemOf, warning } from './check.ts';

/** Both ports are held at the same time, because the two addresses may conflict with each other. */
export async function checkPorts(options: ServeOptions): Promise<Check[]> {
  const checks: Check[] = [];
  const servers = { listen: createServer(), http: createServer() };
  for (const option of ['listen', 'http'] as const) {
    const server = servers[option].on('connection', (socket) => socket.destroy());
    const endpoint = options[option];
    try {
      await listenAt(server, { endpoint, option, observer: () => {} });
      checks.push(ok('ports', `--${option} ${endpoint} is free`));
    } catch (error) {
      checks.push(failed('ports', problemOf(error)));
    }
  }
  for (const server of Object.values(servers)) server.close();
  return checks;
}

/**
 * A node whose peers are on other hosts needs more than a loopback address, unless a proxy
 * stands in between.
 */
export function checkLoopback(options: ServeOptions, peers: readonly string[]): Check[] {
  const distant = peers.find((endpoint) => !isLoopback(endpoint));
  const option = (['listen', 'advertise'] as const).find((name) => isLoopback(options[name]));
  if (distant === undefined || option === undefined) return [];
  const found = `only this host reaches --${option} ${options[option]}, but a peer is at ${distant}`;
  return [warning('ports', found, `Give --${option} an address of this host in that network.`)];
}

function isLoopback(endpoint: string): boolean {
  return isLoopbackHost(parseEndpoint(endpoint, { option: 'endpoint' }).host);
}
