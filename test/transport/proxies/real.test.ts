// Five nodes with a shared secret behind nginx, HAProxy and Traefik, all on loopback: a join, a
// snapshot, a reload of the proxy, a host that loses power, and a copy of a node.
// Slow: real proxies and real time-outs.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { openNode } from '../../../src/index.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import { grpcTransport } from '../../../src/transport/grpc.ts';
import { restTransport } from '../../../src/transport/rest.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import { journal } from '../../support/journal.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { sized } from '../../support/test-size.ts';
import { until, untilPasses } from '../../support/until.ts';
import { fileOf, openProxy } from './programs.ts';

const security = { mode: 'shared-secret', secrets: ['s'.repeat(32)] } as const;
const patient = { timeoutMs: 30_000 };
/** How long no connection may be lost. The soak outlasts the proxies' time-outs of a minute. */
const calmMs = sized(6_000, 70_000);

/** The cable of a host. After `cut`, its connections carry nothing, not even their end. */
function cable(t: TestContext) {
  const ends: Socket[] = [];
  const silent = new Set<Socket>();
  t.after(() => {
    for (const end of ends) end.destroy();
  });
  const carry = (from: Socket, to: Socket): void => {
    ends.push(from.on('error', () => {}));
    from.on('data', (chunk) => silent.has(from) || to.write(chunk));
    from.on('close', () => silent.has(from) || to.end());
  };
  return {
    async to(target: string): Promise<string> {
      const server = createServer({ noDelay: true }, (near) => {
        const far = connect({
          host: '127.0.0.1',
          port: Number(target.split(':')[1]),
          noDelay: true,
        });
        carry(near, far);
        carry(far, near);
      });
      await once(server.listen(0, '127.0.0.1'), 'listening');
      t.after(() => server.close());
      return `127.0.0.1:${(server.address() as AddressInfo).port}`;
    },
    cut(): void {
      for (const end of ends) silent.add(end);
    },
  };
}

/** Nodes 0 to 3 found the cluster. Node 4 joins it, and all its connections run through `host`. */
async function proxied(
  t: TestContext,
  name: Parameters<typeof openProxy>[1],
  transportOf: typeof grpcTransport,
) {
  const nodes: Awaited<ReturnType<typeof openNode>>[] = [];
  t.after(() => Promise.allSettled(nodes.map((node) => node.close())));
  const directory = temporaryDirectory(t);
  const ports = await freePorts(12);
  const address = (at: number): string => `127.0.0.1:${ports[at]}`;
  const fronts = [6, 7, 8, 9, 10].map(address);
  const host = cable(t);
  const backs = [...[0, 1, 2, 3].map(address), await host.to(address(4))];
  const routes = backs.map((back, at) => ({ front: address(6 + at), back }));
  const reload = await openProxy(t, name, { routes, status: address(11) });
  const detours = new Map<string | undefined, string>();
  for (const front of fronts) detours.set(front, await host.to(front));
  const members = Object.fromEntries(fronts.slice(0, 4).map((front, at) => [`n${at}`, front]));
  const events: ObservedEvent[] = [];
  const links = new Set<string>();
  let changedMs = 0;

  async function open(at: number, seat = at) {
    const transport = transportOf({ security });
    const setPeer = transport.setPeer.bind(transport);
    if (seat === 4) transport.setPeer = (peer, endpoint) => setPeer(peer, detours.get(endpoint));
    const node = await openNode({
      ...{ nodeId: `n${at}`, listen: address(seat), data: path.join(directory, String(seat)) },
      ...(at < 4 ? { members } : { join: [address(6)], advertise: address(10) }),
      ...{
        transport,
        stateMachine: journal,
        trailingEntries: 0,
        tickMs: 100,
        joinTimeoutMs: 60_000,
      },
      logger(event: ObservedEvent) {
        events.push(event);
        if (event.name === 'peer-connected') links.add(`${seat} ${String(event.fields.peer)}`);
        else if (event.name === 'peer-disconnected')
          links.delete(`${seat} ${String(event.fields.peer)}`);
        else return;
        changedMs = performance.now();
      },
    });
    nodes[seat] = node;
    return node;
  }

  /** All five stay connected for `ms`, and each can write. */
  async function settle(ms: number): Promise<void> {
    changedMs = performance.now();
    await until(() => links.size === 20 && performance.now() - changedMs > ms, 100);
    for (const node of nodes) await untilPasses(() => node.replicate(1, 'x', 'x', patient));
  }
  return { directory, host, events, open, settle, reload };
}

for (const name of ['nginx', 'haproxy', 'traefik'] as const) {
  const skip = fileOf(name) === undefined && `${name} is not installed`;
  for (const transportOf of [socketTransport, grpcTransport, restTransport]) {
    test(`five nodes work behind ${name} with ${transportOf.name}`, { skip }, async (t) => {
      const { directory, host, events, open, settle, reload } = await proxied(t, name, transportOf);
      const isCopySeen = (): boolean => events.some(({ fields }) => fields.code === 'NODE_COPIED');
      const founders = await Promise.all([0, 1, 2, 3].map((at) => open(at)));
      const leader = () =>
        must(
          founders.find((node) => node.isLeader(1)),
          'one leads',
        );
      for (const letter of 'xyz')
        await untilPasses(() => leader().replicate(1, 'x', letter.repeat(700_000), patient));
      await untilPasses(() => leader().checkpoint(1, patient));

      const joined = await open(4);
      await settle(calmMs);
      assert.ok(
        events.some(
          ({ name, fields }) => name === 'snapshot-receiving' && fields.partitionId === 1,
        ),
      );

      await reload();
      await settle(5_000);

      host.cut();
      await joined.close();
      cpSync(path.join(directory, '4'), path.join(directory, '5'), { recursive: true });
      await open(4);
      await settle(5_000);
      assert.ok(!isCopySeen());

      const copy = await open(4, 5);
      await until(() => copy.status().state === 'failed', 100);
      assert.ok(isCopySeen());
    });
  }
}
