// When a node closes its session to a peer.

import assert from 'node:assert/strict';
import { createSecretKey } from 'node:crypto';
import { once } from 'node:events';
import { createServer as createHttp2Server, type Http2Session } from 'node:http2';
import type { AddressInfo, LookupFunction } from 'node:net';
import { test } from 'node:test';
import { freePorts } from '../../../test/support/ports.ts';
import { Lane } from '../../ports/transport.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Secret } from '../security/secret-ring.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { SessionMonitor } from '../shared/session-monitor.ts';
import { checkedOptions } from '../shared/transport-options.ts';
import { PeerAddresses } from './peer-addresses.ts';
import { openPeerSession } from './peer-session.ts';

test('a session ends when its secret is removed, also while it finishes', async (t) => {
  const server = createHttp2Server();
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const sessions = new SessionMonitor(systemClock, 1_000);
  t.after(() => {
    sessions.close();
    server.close();
  });
  const secretOf = (text: string): Secret => ({
    id: text,
    key: createSecretKey(Buffer.from(text)),
  });
  let secrets = [secretOf('first')];
  let change = (): void => assert.fail('nobody listens');
  const node = {
    settings: checkedOptions({ seed: 1 }),
    context: { clock: systemClock },
    sessions,
    security: {
      secrets: {
        current: () => secrets,
        onChange(listener: () => void) {
          change = listener;
          return () => {};
        },
      },
    },
  } as unknown as NetworkNode;
  const endpoint = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const target = { peer: 'b', endpoint, lane: Lane.bulk, addresses: new PeerAddresses() };
  const inbound = once(server, 'session') as Promise<[Http2Session]>;
  const outbound = await new Promise<Http2Session>((resolve) => {
    // A connection that finishes does not hear what it is told.
    const ignored = { onRefused: () => {}, onGoAway: () => {}, onLost: () => {} };
    const opened = openPeerSession(node, target, {
      onConnected: () => resolve(opened),
      ...ignored,
    });
  });
  const [session] = await inbound;
  session.on('error', () => {}); // it may end with a reset
  const ended = new Promise<void>((resolve) => {
    session.on('close', resolve);
  });
  secrets = [...secrets, secretOf('second')];
  change();
  assert.equal(outbound.destroyed, false);
  secrets = secrets.slice(1);
  change();
  assert.equal(outbound.destroyed, true);
  await ended;
});

test('when all addresses of a name fail, the reason names each failure', async (t) => {
  const sessions = new SessionMonitor(systemClock, 1_000);
  t.after(() => sessions.close());
  const node = {
    settings: checkedOptions({ seed: 1 }),
    context: { clock: systemClock },
    sessions,
    security: {},
  } as unknown as NetworkNode;
  const both = [
    { address: '127.0.0.1', family: 4 },
    { address: '::1', family: 6 },
  ];
  const lookup: LookupFunction = (_name, _options, found) => setImmediate(found, null, both);
  const endpoint = `localhost:${(await freePorts(1))[0]}`;
  const addresses: Partial<PeerAddresses> = { lookupWith: () => lookup };
  const target = { peer: 'b', endpoint, addresses: addresses as PeerAddresses };
  const reason = await new Promise<string>((onLost) => {
    openPeerSession(node, target, { onConnected() {}, onRefused() {}, onGoAway() {}, onLost });
  });
  assert.match(reason, /127\.0\.0\.1.*, .*::1/);
});
