// Parses `--discovery`, which says how nodes find each other: a scheme, and for most schemes a URL.
// To add a discovery, add a row to the table of schemes.

import * as v from 'valibot';
import { encodingRule } from '../../base/endpoint.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { decodeAsciiFile } from '../../base/written-text.ts';
import { multicastDiscovery } from '../../discovery/multicast.ts';
import { staticDiscovery } from '../../discovery/static.ts';
import type { Discovery } from '../../index.ts';
import { readWrittenBytes } from '../../net/index.ts';
import { registrySchemes } from './registry.ts';
import type { OptionValue } from './table.ts';
import { isIdList, type MemberList } from './values.ts';

interface DiscoveryScheme {
  /** Its syntax, for help and messages. */
  readonly form: string;
  /** @throws INVALID_OPTION */
  readonly make: (url: URL, members: MemberList) => Discovery;
}

const discoverySchemes: Readonly<Record<string, DiscoveryScheme>> = {
  static: { form: 'static', make: makeStatic },
  multicast: {
    form: 'multicast[://GROUP[:PORT]][?cluster=NAME&interface=ADDRESS&secret-file=PATH]',
    make: makeMulticast,
  },
  ...Object.fromEntries(
    Object.entries(registrySchemes).map(([name, { syntax: form, make }]) => [
      name,
      { form, make: (url: URL) => make(url, (path) => readLines(path, decodedLines)[0] ?? '') },
    ]),
  ),
};

/** The syntax of every scheme, for help and messages. */
const discoveryForms: readonly string[] = Object.values(discoverySchemes).map(({ form }) => form);

const discoveryExpected = `expected one of ${discoveryForms.join(', ')}`;

export const discovery: OptionValue<string> = {
  placeholder: 'HOW',
  choices: discoveryForms,
  schema: v.pipe(
    v.string(discoveryExpected),
    v.transform((text) => text.replace(/^[a-z]+/i, (scheme) => scheme.toLowerCase())),
    v.check(isDiscoveryOption, discoveryExpected),
  ),
  redact: withoutPassword,
};

/** Whether a string is a scheme of the table, followed by a valid URL. */
export function isDiscoveryOption(text: string): boolean {
  return parse(text) !== undefined;
}

/**
 * The discovery that `--discovery` names, not opened.
 *
 * @throws INVALID_OPTION
 */
export function discoveryFor(text: string, members: MemberList): Discovery {
  const parsed = parse(text);
  if (parsed === undefined) {
    const hint = text.includes('@') ? `; ${encodingRule}` : '';
    throw badDiscovery(text, `expected one of ${discoveryForms.join(', ')}${hint}`);
  }
  try {
    return parsed.scheme.make(parsed.url, members);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    throw badDiscovery(text, error.message, error);
  }
}

/** `multicast`, `multicast?cluster=x` and `multicast://host:port?cluster=x`. */
function parse(text: string): { readonly scheme: DiscoveryScheme; readonly url: URL } | undefined {
  const name = /^[a-z]*/.exec(text)?.[0] ?? '';
  const scheme = Object.hasOwn(discoverySchemes, name) ? discoverySchemes[name] : undefined;
  const rest = text.slice(name.length);
  const url = `${name}:${rest.startsWith('://') ? rest.slice(1) : `//${rest}`}`;
  const isSeparated = rest === '' || rest.startsWith('?') || rest.startsWith('://');
  if (scheme === undefined || !isSeparated || !URL.canParse(url)) return undefined;
  return { scheme, url: new URL(url) };
}

function makeStatic(url: URL, members: MemberList): Discovery {
  if (url.host !== '' || url.pathname !== '' || url.search !== '') {
    throw invalid('static takes no address and no parameters');
  }
  if (!isIdList(members)) return staticDiscovery(members);
  throw invalid(
    'it cannot find nodes, and --members has no endpoints: write --members a=HOST:PORT,b=HOST:PORT,…, or choose another discovery',
  );
}

/** Characters of the shortest secret of multicast. */
const secretCharsMin = 16;

const multicastParameters: readonly string[] = ['cluster', 'interface', 'secret-file'];

function makeMulticast(url: URL): Discovery {
  const { searchParams: parameters, hostname, port, pathname } = url;
  for (const name of parameters.keys()) {
    if (multicastParameters.includes(name)) continue;
    throw invalid(`there is no parameter "${name}"; there are ${multicastParameters.join(', ')}`);
  }
  if (pathname !== '' && pathname !== '/') throw invalid('it takes no path');
  const cluster = parameters.get('cluster');
  const secretFile = parameters.get('secret-file');
  const interfaces = parameters.getAll('interface');
  return multicastDiscovery({
    ...(hostname === '' ? {} : { group: hostname.replace(/^\[(.*)\]$/, '$1') }),
    ...(port === '' ? {} : { port: Number(port) }),
    ...(cluster === null ? {} : { cluster }),
    ...(interfaces.length === 0 ? {} : { interfaces }),
    ...(secretFile === null ? {} : { secrets: readLines(secretFile, secretLines) }),
  });
}

/** A file of secrets, one per line. An empty file must not mean that nothing is signed. */
function readLines(
  path: string,
  linesIn: (bytes: Uint8Array) => readonly string[],
): readonly string[] {
  let lines: readonly string[];
  try {
    lines = linesIn(readWrittenBytes(path));
  } catch (error) {
    throw invalid(`the file of secrets cannot be read: ${messageOf(error)}`, error);
  }
  if (lines.length === 0) throw invalid(`the file of secrets ${path} is empty`);
  return lines;
}

/**
 * Secrets of multicast: the first one signs, a second one is still accepted. All nodes must derive
 * the same secrets from one file, whatever their releases, so this order must never change: UTF-8
 * comes first. Only if that gives a secret that is too short is the encoding taken from the byte
 * order mark.
 */
export function secretLines(bytes: Uint8Array): readonly string[] {
  const lines = linesOf(Buffer.from(bytes).toString());
  return lines.every((line) => line.length >= secretCharsMin) ? lines : decodedLines(bytes);
}

/** The non-empty lines of a file, in the encoding that its byte order mark indicates. */
function decodedLines(bytes: Uint8Array): readonly string[] {
  return linesOf(decodeAsciiFile(bytes));
}

function linesOf(text: string): readonly string[] {
  return text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '');
}

function badDiscovery(text: string, problem: string, cause?: unknown): KommanderError {
  return invalid(`--discovery: "${withoutPassword(text)}" is not valid: ${problem}`, cause);
}

/** Text in front of an @ may be a secret, even where the whole is not a URL. */
export function withoutPassword(text: string): string {
  return text.replace(/(^\w*:?\/*).*@/, '$1…@').slice(0, 200);
}

function invalid(problem: string, cause?: unknown): KommanderError {
  return usageError(problem, { option: 'discovery' }, cause);
}

/** The items of `--members`: `a`, or `a=host:port`. */
export function memberItems(members: MemberList): readonly string[] {
  return isIdList(members) ? members : Object.entries(members).map((pair) => pair.join('='));
}
