// The host names by which a caller may reach a loopback port without tokens: the host's own,
// and those that its hosts file gives to loopback. No stranger's name server decides where these
// lead, so none can give a page the origin of the API (DNS rebinding).

import { closeSync, openSync, readSync } from 'node:fs';
import { isIP } from 'node:net';
import { hostname } from 'node:os';
import { isLoopbackHost } from '../../base/endpoint.ts';
import type { Clock } from '../../ports/clock.ts';

/** Milliseconds after which the names are read again, when a request needs them. */
const freshMs = 1_000;
/** Bytes at the start of the hosts file that are read. Ad blocklists can be megabytes long. */
export const hostsBytesMax = 65_536;
/**
 * A hosts file that maps more public names than this to loopback is a blocklist, so those names are
 * not trusted.
 */
export const publicNamesMax = 32;
/** Names that nobody can register: those without a dot, and those under reserved domains. */
const privateName = /^[^.]+$|\.(?:localdomain6?|local|internal|test|example|home\.arpa)$/;

const systemHostsFile =
  process.platform === 'win32'
    ? `${process.env.SystemRoot ?? 'C:\\Windows'}\\System32\\drivers\\etc\\hosts`
    : '/etc/hosts';

/** Returns the function that tells whether a name, in lower case, is one of this host. */
export function localNames(
  clock: Clock,
  hostsFile: string = systemHostsFile,
): (name: string) => boolean {
  let names: ReadonlySet<string> = new Set();
  let readMs = Number.NEGATIVE_INFINITY;
  return (name) => {
    if (clock.monotonicMs() - readMs >= freshMs) {
      readMs = clock.monotonicMs();
      names = namesOf(hostname().toLowerCase(), wholeLinesOf(hostsFile));
    }
    return names.has(name.replace(/\.$/, ''));
  };
}

function namesOf(ownName: string, lines: readonly string[]): ReadonlySet<string> {
  const own = [ownName, ownName.replace(/\..*/, '')];
  const listed = lines.flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/s, '').trim().toLowerCase().split(/\s+/);
    return isIP(address) !== 0 && isLoopbackHost(address) ? names : [];
  });
  // A browser that resolves names by itself may still load a page from a blocked domain.
  const isBlocklist =
    new Set(listed.filter((name) => !privateName.test(name))).size > publicNamesMax;
  return new Set([...own, ...listed.filter((name) => !isBlocklist || privateName.test(name))]);
}

/** None if the file cannot be read. */
function wholeLinesOf(file: string): readonly string[] {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    const bytes = Buffer.alloc(hostsBytesMax);
    const byteCount = readSync(descriptor, bytes);
    const lines = bytes.toString('utf8', 0, byteCount).split('\n');
    return byteCount < hostsBytesMax ? lines : lines.slice(0, -1);
  } catch {
    return [];
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
