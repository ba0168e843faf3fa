// The network of a test: a bridge and a name server, inside the namespaces that
// scripts/deployments.ts has made. It has no route to anywhere else. No address is given twice, so
// a container that is replaced always has a new one.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import path from 'node:path';
import { pipeline } from 'node:stream';
import { untilPasses } from '../support/until.ts';
import { bind, type Mount } from './container.ts';
import { run, shell, startServer } from './programs.ts';

export const bridgeAddress = '10.88.0.1';

/** A container's place in the network. */
export interface Plug {
  readonly address: string;
  readonly network: string;
  /** The files of its resolver. */
  readonly mounts: readonly Mount[];
  /**
   * Lets this container alone keep an address, as a cache of DNS does, until the result is called.
   */
  pin(name: string, address: string): () => void;
  remove(): Promise<unknown>;
}

export interface Network {
  /** @param name what the container's /etc/hosts calls it */
  plug(name: string): Promise<Plug>;
  /** Replaces all records: names with their addresses. */
  publish(records: Iterable<readonly [string, string]>): void;
}

/** @param resolverLines for /etc/resolv.conf, beside the name server */
export async function openNetwork(resolverLines = ''): Promise<Network> {
  assert.equal(await run('ip', 'route'), '', 'the test has a network namespace of its own');
  writeFileSync('resolv.conf', `nameserver ${bridgeAddress}\n${resolverLines}\n`);
  writeFileSync('records', '');
  await shell(`mount --bind resolv.conf /etc/resolv.conf
    mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns
    ip link set lo up
    ip link add br0 address 02:00:00:00:00:01 up type bridge
    ip address add ${bridgeAddress}/24 dev br0`);
  const nameServer = startServer('dnsmasq', [
    ...['--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts', '--local=/#/'],
    `--addn-hosts=${path.resolve('records')}`,
  ]);
  await untilPasses(() => assert.match(readFileSync('dnsmasq.log', 'utf8'), /started/));
  let lastNumber = 1;
  let published = '';
  return {
    plug: (name) => plug(name, ++lastNumber),
    publish(records) {
      const text = [...records].map(([name, address]) => `${address} ${name}\n`).join('');
      if (text === published) return;
      published = text;
      writeFileSync('records', text);
      nameServer.kill('SIGHUP');
    },
  };
}

async function plug(name: string, number: number): Promise<Plug> {
  const [id, address] = [`plug${number}`, bridgeAddress.replace(/1$/, String(number))];
  const writeHosts = (more = ''): void =>
    writeFileSync(`${id}.hosts`, `127.0.0.1 localhost\n::1 localhost\n${address} ${name}\n${more}`);
  writeHosts();
  await shell(`ip netns add ${id}
    ip link add ${id} up master br0 type veth peer name eth0 netns ${id}
    ip -n ${id} address add ${address}/24 dev eth0
    ip -n ${id} link set eth0 up
    ip -n ${id} link set lo up`);
  return {
    address,
    network: `/run/netns/${id}`,
    mounts: [bind('resolv.conf', '/etc/resolv.conf'), bind(`${id}.hosts`, '/etc/hosts')],
    pin(other, stale) {
      writeHosts(`${stale} ${other}\n`);
      return writeHosts;
    },
    remove: () => shell(`ip link delete ${id}; ip netns delete ${id}`),
  };
}

export interface Target {
  readonly host: string;
  readonly port: number;
}

/** A published port, or a service: passes each connection on to the next of `targets`. */
export function forward(from: Target, targets: () => readonly Target[]): void {
  let count = 0;
  createServer({ noDelay: true }, (socket) => {
    const all = targets();
    const target = all[count++ % all.length];
    if (target === undefined) socket.destroy();
    else pipeline(socket, connect({ ...target, noDelay: true }), socket, () => {});
  }).listen(from);
}
