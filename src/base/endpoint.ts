// Checks node ids and endpoints (`host:port`, `[IPv6 address]:port`) that users write. They are
// checked on input, so that other code can rely on them. Whether the host exists is not checked.

import { withNotes } from './error-notes.ts';
import { KommanderError } from './errors.ts';

export interface EndpointParts {
  /** Host name, IPv4 address, or IPv6 address without brackets. */
  readonly host: string;
  /** 0 … 65535; 0 only where the caller asked for a free port. */
  readonly port: number;
}

export interface EndpointRules {
  /** The option that the text comes from, for the error. */
  readonly option: string;
  /** 0 where a free port may be asked for (default 1). */
  readonly portMin?: 0 | 1;
}

/**
 * Parses an endpoint.
 *
 * @throws INVALID_OPTION `rules.option` is not an endpoint; the message says why
 */
export function parseEndpoint(endpoint: string, rules: EndpointRules): EndpointParts {
  const { option, portMin = 1 } = rules;
  const parts = partsOf(endpoint, portMin);
  if (typeof parts !== 'string') return parts;
  const shown = endpoint.slice(0, 128);
  const ofOption = `: "${shown}" is not an endpoint: ${parts}`;
  const error = new KommanderError(`option ${option}${ofOption}`, {
    code: 'INVALID_OPTION',
    details: { option, value: shown },
  });
  throw withNotes(error, { ofOption });
}

/** What is wrong with an endpoint; undefined when it is valid. */
export function endpointProblem(endpoint: string, portMin: 0 | 1 = 1): string | undefined {
  const parts = partsOf(endpoint, portMin);
  return typeof parts === 'string' ? parts : undefined;
}

/** The parts, or what is wrong. */
function partsOf(endpoint: string, portMin: 0 | 1): EndpointParts | string {
  const match = /^(?:\[([^\]]*)\]|([^:[\]]*)):(\d{1,5})$/.exec(endpoint);
  if (match === null) return 'write it as host:port or [IPv6 address]:port';
  const [, bracketed, plain, portText] = match;
  const port = Number(portText);
  if (port < portMin || port > 65_535) return `the port must be from ${portMin} to 65535`;
  const host = bracketed ?? plain ?? '';
  const isHost = bracketed === undefined ? isHostName(host) : isIpv6Address(host);
  if (isHost) return { host, port };
  if (host.endsWith('.')) return 'remove the dot at the end of the name';
  const wanted = bracketed === undefined ? 'host name or IPv4 address' : 'IPv6 address';
  return `"${host.slice(0, 64)}" is not a valid ${wanted}`;
}

/** The inverse of `parseEndpoint`. */
export function formatEndpoint(parts: EndpointParts): string {
  return parts.host.includes(':') ? `[${parts.host}]:${parts.port}` : `${parts.host}:${parts.port}`;
}

/** Whether the text of the host alone shows that only this host can reach it. */
export function isLoopbackHost(host: string): boolean {
  return (
    host.toLowerCase() === 'localhost' ||
    host === '::1' ||
    (host.startsWith('127.') && isIpv4Address(host))
  );
}

/**
 * Whether a valid endpoint stands for all addresses of a host: a node can listen there, but
 * cannot be called.
 */
export function isWildcardEndpoint(endpoint: string): boolean {
  return /^(?:0\.0\.0\.0|\[[0:]+\]):/.test(endpoint);
}

/** Describes a valid node id, for messages. */
export const nodeIdRule = '1 to 64 characters of A-Z a-z 0-9 . _ -';

/** Whether `text` can name a node. */
export function isNodeId(text: string): boolean {
  return /^[A-Za-z0-9._-]{1,64}$/.test(text);
}

/**
 * A host name of 1 to 253 characters, or an IPv4 address: a name that ends in a number can only be
 * an address.
 */
function isHostName(host: string): boolean {
  if (host.length > 253) return false;
  const labels = host.split('.');
  if (labels.some((label) => !/^[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?$/.test(label))) {
    return false;
  }
  return !/^\d+$/.test(labels.at(-1) ?? '') || isIpv4Address(host);
}

function isIpv4Address(host: string): boolean {
  const numbers = host.split('.');
  return (
    numbers.length === 4 &&
    numbers.every((text) => /^(?:0|[1-9]\d{0,2})$/.test(text) && Number(text) <= 255)
  );
}

/**
 * Eight groups, some of which `::` may replace. The last two may be an IPv4 address, and a zone may
 * follow.
 */
function isIpv6Address(host: string): boolean {
  const match = /^([0-9A-Fa-f:.]{2,45})(?:%[A-Za-z0-9._-]{1,32})?$/.exec(host);
  if (match === null) return false;
  const halves = (match[1] ?? '').split('::');
  if (halves.length > 2) return false;
  const groups = halves.flatMap((half) => (half === '' ? [] : half.split(':')));
  const tail = groups.at(-1) ?? '';
  const endsInIpv4 = tail.includes('.') && halves.at(-1) !== '';
  const hexGroups = endsInIpv4 ? groups.slice(0, -1) : groups;
  if (endsInIpv4 && !isIpv4Address(tail)) return false;
  if (hexGroups.some((group) => !/^[0-9A-Fa-f]{1,4}$/.test(group))) return false;
  const groupCount = hexGroups.length + (endsInIpv4 ? 2 : 0);
  return halves.length === 2 ? groupCount <= 7 : groupCount === 8;
}

const listenAdvice: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the port is in use: stop the other program, or choose another port',
  EADDRNOTAVAIL: 'this host has no such address: choose one of its own, or 0.0.0.0 for all',
  EACCES: 'this process may not listen there: choose a port above 1023',
  ENOTFOUND: 'the name has no address: use an address of this host',
};

/** Why listening failed, and what to do. */
export function listenProblem(error: Error): string {
  return ('code' in error && listenAdvice[String(error.code)]) || error.message;
}

/** For messages about URLs with a user. */
export const encodingRule =
  'in user and password every special character is percent-encoded, # as %23';
