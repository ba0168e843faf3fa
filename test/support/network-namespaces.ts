// Machines with a network of their own, as far as the system can pretend: network namespaces that
// hang on bridges, without a default route. And whether this machine carries multicast. Not every
// machine gives the rights; then a test is skipped and says why, unless
// KOMMANDER_NETWORK_FAULTS=required asks for it to fail.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import type { TestContext } from 'node:test';
import { isKommanderError } from '../../src/base/errors.ts';
import { loopbackMulticast } from '../../src/cli/demo/multicast-check.ts';

/** One of the machines. */
export interface Namespace {
  readonly name: string;
  /** In front of a command that shall run there. */
  readonly command: readonly string[];
  /** Of its interfaces `eth0`, `eth1`, …, each on another bridge. */
  readonly ipv4: readonly string[];
  readonly ipv6: readonly string[];
  /** Pulls the plug of an interface, or puts it back. */
  setPlugged(network: number, isPlugged: boolean): void;
  /**
   * Takes an interface away and puts another one with its name and addresses there, faster than
   * anybody looks.
   */
  replaceInterface(network: number): void;
  /**
   * Runs a command there, without quotes in it, and returns what it prints. Throws when it fails.
   */
  run(command: string): string;
}

/** Where Debian puts the programs; a user's PATH often lacks the last one. */
const searchPath = `${process.env.PATH ?? ''}:/usr/bin:/usr/sbin`;

export interface NetworkWish {
  readonly machines: number;
  readonly networks?: number;
  /** Programs that the test runs there. */
  readonly programs?: readonly string[];
}

/**
 * Machines on one network or several, for the time of the test; undefined when the test is skipped.
 */
export function networkNamespaces(
  t: TestContext,
  { machines, networks = 1, programs = [] }: NetworkWish,
): readonly Namespace[] | undefined {
  for (const program of programs) {
    const { error } = spawnSync(program, ['--version'], { env: { PATH: searchPath } });
    if (error === undefined) continue;
    skip(t, `${program} is not installed`);
    return undefined;
  }
  const prefix = `kommander-${process.pid}`;
  const bridges = `${prefix}-bridges`;
  const names = Array.from({ length: machines }, (_, at) => `${prefix}-${at + 1}`);
  const probe = spawnSync('ip', ['netns', 'add', bridges]);
  if (probe.status !== 0) {
    const reason = probe.error?.message ?? String(probe.stderr).trim();
    skip(t, `no network namespace can be made: ${reason}`);
    return undefined;
  }
  t.after(() => {
    for (const name of [...names, bridges]) spawnSync('ip', ['netns', 'del', name]);
  });
  const numbers = Array.from({ length: networks }, (_, network) => network);
  for (const network of numbers) {
    ip(bridges, `link add br${network} type bridge mcast_snooping 0`);
    ip(bridges, `link set br${network} up`);
  }
  return names.map((name, at) => {
    run('ip', ['netns', 'add', name]);
    ip(name, 'link set lo up');
    const ipv4 = numbers.map((network) => `10.77.${network}.${at + 1}`);
    const ipv6 = numbers.map((network) => `fd77:${network + 1}::${at + 1}`);
    for (const network of numbers) {
      ip(bridges, `link add plug${at}-${network} type veth peer name eth${network} netns ${name}`);
      ip(bridges, `link set plug${at}-${network} master br${network} up`);
      ip(name, `addr add ${ipv4[network]}/24 dev eth${network}`);
      // No search for the address elsewhere: it would not be usable for a second or two.
      ip(name, `addr add ${ipv6[network]}/64 dev eth${network} nodad`);
      ip(name, `link set eth${network} up`);
    }
    return {
      name,
      command: ['ip', 'netns', 'exec', name],
      ipv4,
      ipv6,
      setPlugged: (network, isPlugged) =>
        ip(bridges, `link set plug${at}-${network} ${isPlugged ? 'up' : 'down'}`),
      replaceInterface(network) {
        const [plug, port] = [`plug${at}-${network}`, `eth${network}`];
        const lines = [
          `link del ${port}`,
          `link add ${port} type veth peer name ${plug} netns ${bridges}`,
          `addr add ${ipv4[network]}/24 dev ${port}`,
          `addr add ${ipv6[network]}/64 dev ${port} nodad`,
          `link set ${port} up`,
        ];
        run('ip', ['-n', name, '-batch', '-'], lines.join('\n'));
        ip(bridges, `link set ${plug} master br${network} up`);
      },
      run: (command) => run('ip', ['netns', 'exec', name, ...command.split(' ')]),
    };
  });
}

/**
 * The `--discovery` of nodes that find each other on the loopback interface; undefined when the
 * test is skipped.
 */
export async function multicastOf(t: TestContext): Promise<string | undefined> {
  try {
    return await loopbackMulticast();
  } catch (error) {
    if (!isKommanderError(error, 'DISCOVERY_FAILED')) throw error;
    skip(t, error.message);
    return undefined;
  }
}

function skip(t: TestContext, problem: string): void {
  if (process.env.KOMMANDER_NETWORK_FAULTS === 'required') assert.fail(problem);
  t.skip(problem);
}

function ip(namespace: string, command: string): void {
  run('ip', ['-n', namespace, ...command.split(' ')]);
}

function run(command: string, parameters: readonly string[], input = ''): string {
  const env = { ...process.env, PATH: searchPath };
  const { status, stdout, stderr } = spawnSync(command, parameters, { env, input });
  assert.equal(status, 0, `${command} ${parameters.join(' ')}: ${String(stderr)}`);
  return String(stdout);
}
