// Which address of a peer's name is tried, when it has several, when it moves, and when name
// servers do not answer. With real name servers the same is tried in
// `test/transport/network-peers.test.ts`.

import assert from 'node:assert/strict';
import type { LookupAddress } from 'node:dns';
import { test } from 'node:test';
import { PeerAddresses } from './peer-addresses.ts';

const addressesOf = (...hosts: readonly string[]): LookupAddress[] =>
  hosts.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }));

/** What `connect` would try, in this order. */
function tried(addresses: PeerAddresses): Promise<string> {
  return new Promise((resolve, reject) => {
    addresses.lookup('peer.test', { all: true }, (error, found) => {
      if (error !== null) reject(error);
      else resolve(addressesText(found));
    });
  });
}

function addressesText(found: string | readonly LookupAddress[]): string {
  return typeof found === 'string' ? found : found.map(({ address }) => address).join(' ');
}

test('after a failed attempt the next address is tried first', async () => {
  const addresses = new PeerAddresses(async () => addressesOf('fd00::1', '10.0.0.1', '10.0.0.2'));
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

test('a name is resolved for every connection, and the last addresses are used when that fails', async () => {
  const answers: (LookupAddress[] | Error)[] = [
    new Error('nobody knows it yet'),
    addressesOf('10.0.0.1'),
    addressesOf('10.0.0.2'),
    new Error('the name server is gone'),
    addressesOf('10.0.0.3'),
  ];
  const addresses = new PeerAddresses(async () => {
    const answer = answers.shift() ?? [];
    if (answer instanceof Error) throw answer;
    return answer;
  });
  await assert.rejects(tried(addresses), /nobody knows it yet/);
  for (const expected of ['10.0.0.1', '10.0.0.2', '10.0.0.2', '10.0.0.3'])
    assert.equal(await tried(addresses), expected);
});

test('there is one lookup at a time, and a slow one does not delay a connection while the last addresses are known', async () => {
  const lookups: ((answer: LookupAddress[]) => void)[] = [];
  const addresses = new PeerAddresses(() => new Promise((resolve) => lookups.push(resolve)));
  // The first attempt has given up when the answer comes; the second one gets it.
  const first = [tried(addresses), tried(addresses)];
  assert.equal(lookups.length, 1);
  lookups[0]?.(addressesOf('10.0.0.1'));
  assert.deepEqual(await Promise.all(first), ['10.0.0.1', '10.0.0.1']);
  const late = tried(addresses);
  assert.equal(await tried(addresses), '10.0.0.1');
  assert.equal(lookups.length, 2);
  lookups[1]?.(addressesOf('10.0.0.2'));
  assert.equal(await late, '10.0.0.2');
});
