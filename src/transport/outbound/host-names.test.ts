// Names whose name servers are silent must delay neither the application nor other peers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../base/sleep.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { HostNames, nameLimits } from './host-names.ts';

/** Names that are in neither table get no answer from a name server. */
function network() {
  const clock = virtualClock();
  const records = new Map<string, string[]>();
  const hostsFile = new Map<string, string[]>();
  const counts = { lookups: 0, stuck: 0, stuckMax: 0 };
  const shaped = (all: string[]) => all.map((address) => ({ address, family: 4 }));
  const names = new HostNames({
    async askSystem(host) {
      counts.lookups += 1;
      const found = hostsFile.get(host) ?? records.get(host);
      counts.stuck += Number(!found);
      counts.stuckMax = Math.max(counts.stuckMax, counts.stuck);
      await sleep(clock, found ? 5 : 10_000);
      counts.stuck -= Number(!found);
      if (!found?.length) throw new Error('no address');
      return shaped(found);
    },
    async askNameServers(host) {
      const found = records.get(host);
      await sleep(clock, found ? 5 : 1_000);
      return found && shaped(found);
    },
  });
  const seen = new Map<string, string | undefined>();
  const ask = (host: string) =>
    names.addressesOf(host, { clock, waitMs: 500 }).then(
      ([first]) => seen.set(host, first?.address),
      () => seen.set(host, undefined),
    );
  /** Asks once a second, as a lane does that cannot connect. */
  const keepAsking = (host: string): void => {
    void ask(host);
    clock.setTimer(1_000, () => keepAsking(host));
  };
  const addressWithin = async (host: string, ms: number) => {
    seen.delete(host);
    void ask(host);
    await clock.run(ms);
    return seen.get(host);
  };
  return { clock, records, hostsFile, counts, seen, ask, keepAsking, addressWithin };
}

test('all lanes share one lookup, and each later connection has a new one', async () => {
  const { records, counts, ask, addressWithin } = network();
  for (const address of ['10.0.0.1', '10.0.0.2']) {
    records.set('b', [address]);
    void ask('b');
    assert.equal(await addressWithin('b', 10), address);
  }
  assert.equal(counts.lookups, 2);
});

test('the last addresses are used if a name is unknown, or its name server silent', async () => {
  const { records, addressWithin } = network();
  records.set('b', []);
  assert.equal(await addressWithin('b', 10), undefined);
  records.set('b', ['10.0.0.1']);
  await addressWithin('b', 10);
  records.set('b', []);
  assert.equal(await addressWithin('b', 10), '10.0.0.1');
  records.delete('b');
  assert.equal(await addressWithin('b', 501), '10.0.0.1');
});

for (const deadCount of [1, 2, 20])
  test(`${deadCount} silent names take one slot, and a changed address is still found`, async () => {
    const { clock, records, hostsFile, counts, seen, keepAsking, addressWithin } = network();
    for (let at = 0; at < deadCount; at++) keepAsking(`dead${at}`);
    records.set('overridden', ['10.9.9.9']);
    for (let round = 0; round < 30; round++) {
      const address = `10.0.0.${round}`;
      records.set('moving', [address]);
      hostsFile.set('overridden', [address]);
      for (const host of ['moving', 'overridden']) {
        await addressWithin(host, 700);
        assert.equal(await addressWithin(host, 700), address);
      }
    }
    records.set('dead0', ['10.0.1.1']);
    await clock.run(12_000);
    assert.equal(seen.get('dead0'), '10.0.1.1');
    assert.equal(counts.stuckMax, 1);
  });

for (const deadCount of [4, 20])
  test(`a name in the hosts file gets the slot before ${deadCount} silent ones`, async () => {
    const { clock, hostsFile, counts, seen, keepAsking } = network();
    for (let at = 0; at < deadCount; at++) {
      keepAsking(`dead${at}`);
      await clock.run(130);
    }
    await clock.run(11_000 * deadCount);
    hostsFile.set('b', []);
    keepAsking('b');
    for (let round = 0; round < 10; round++) {
      hostsFile.set('b', [`10.0.0.${round}`]);
      await clock.run(13_000);
      assert.equal(seen.get('b'), `10.0.0.${round}`);
    }
    assert.equal(counts.stuckMax, 1);
  });

test('a slow name is found again if only the system knows it', async () => {
  const { clock, hostsFile, seen, keepAsking } = network();
  keepAsking('b');
  await clock.run(10_500);
  hostsFile.set('b', ['10.0.0.1']);
  await clock.run(2_000 * nameLimits.searchesPerRetry);
  assert.equal(seen.get('b'), '10.0.0.1');
});

test('the name that was used longest ago is forgotten first', async () => {
  const { records, addressWithin } = network();
  for (let at = 0; at <= nameLimits.namesMax; at++) {
    records.set(`n${at}`, ['10.0.0.1']);
    await addressWithin(`n${at}`, 10);
    records.set(`n${at}`, []);
  }
  assert.equal(await addressWithin('n1', 10), '10.0.0.1');
  assert.equal(await addressWithin('n0', 10), undefined);
});
