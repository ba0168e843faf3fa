// Ports for servers of a test. They lie below those that the system gives to connections, which a
// test of another process could get between the moment a port is found free and the moment the
// server takes it; and every process looks in a range of its own.

import { createServer, type Server } from 'node:net';
import { networkInterfaces } from 'node:os';
import process from 'node:process';

/** Above 10,080, which `fetch` refuses. */
const firstPort = 10_100;
const portsPerProcess = 60;
const rangeCount = 347;

/** The first port of this process's range. */
let range: Promise<number> | undefined;
let taken = 0;

/** Loopback ports that nobody listens at, and that no other test will ask for soon. */
export async function freePorts(count: number): Promise<readonly number[]> {
  range ??= claimRange();
  const start = await range;
  const ports: number[] = [];
  for (let tries = 0; ports.length < count; tries++) {
    if (tries > portsPerProcess) throw new Error(`no ${count} free ports from ${start} on`);
    const port = start + 1 + (taken++ % (portsPerProcess - 1));
    if (await isFree(port)) ports.push(port);
  }
  return ports;
}

/** A free loopback address for each node. */
export async function freeMembers(nodeIds: readonly string[]): Promise<Record<string, string>> {
  const ports = await freePorts(nodeIds.length);
  return Object.fromEntries(nodeIds.map((nodeId, at) => [nodeId, `127.0.0.1:${ports[at]}`]));
}

/** The value of `--members`. */
export function memberList(members: Readonly<Record<string, string>>): string {
  return Object.entries(members)
    .map((member) => member.join('='))
    .join();
}

/** A range belongs to the process that listens at its first port. */
async function claimRange(): Promise<number> {
  for (let tries = 0; tries < rangeCount; tries++) {
    const start = firstPort + ((process.pid + tries) % rangeCount) * portsPerProcess;
    if ((await tryListen(start))?.unref() !== undefined) return start;
  }
  throw new Error('all ranges of ports are taken');
}

async function isFree(port: number): Promise<boolean> {
  const server = await tryListen(port);
  await server?.[Symbol.asyncDispose]();
  return server !== undefined;
}

function tryListen(port: number): Promise<Server | undefined> {
  const { promise, resolve } = Promise.withResolvers<Server | undefined>();
  const server = createServer((socket) => socket.destroy());
  server.on('error', () => resolve(undefined));
  server.listen(port, '127.0.0.1', () => resolve(server));
  return promise;
}

/** Whether this machine has the address ::1. */
export const hasIpv6: boolean = Object.values(networkInterfaces()).some(
  (addresses) => addresses?.some(({ address }) => address === '::1') === true,
);
