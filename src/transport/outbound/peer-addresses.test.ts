// Which address of a peer's name is tried, when it has several. With real name servers the same is
// tried in `test/transport/network-peers.test.ts`.

import assert from 'node:assert/strict';
import type { LookupAddress } from 'node:dns';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { PeerAddresses } from './peer-addresses.ts';

const addressesOf = (...hosts: readonly string[]): LookupAddress[] =>
  hosts.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }));

/** What `connect` would try, in this order. */
function tried(addresses: PeerAddresses): Promise<string> {
  return new Promise((resolve, reject) => {
    addresses.lookupWith({ clock: virtualClock(), waitMs: 500 })(
      'peer.test',
      { all: true },
      (error, found) => {
        if (error !== null) reject(error);
        else resolve(addressesText(found));
      },
    );
  });
}

function addressesText(found: string | readonly LookupAddress[]): string {
  return typeof found === 'string' ? found : found.map(({ address }) => address).join(' ');
}

test('after a failed attempt the next address is tried first', async () => {
  const addresses = new PeerAddresses({
    addressesOf: async () => addressesOf('fd00::1', '10.0.0.1', '10.0.0.2'),
  });
  const orders: string[] = [];
  for (let attempt = 0; attempt < 4; attempt++) {
    orders.push(await tried(addresses));
    addresses.noteFailure();
  }
  assert.deepEqual(orders, [
    'fd00::1 10.0.0.1 10.0.0.2',
    '10.0.0.1 10.0.0.2 fd00::1',
    '10.0.0.2 fd00::1 10.0.0.1',
    'fd00::1 10.0.0.1 10.0.0.2',
  ]);
});
