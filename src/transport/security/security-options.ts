// The options for authentication and encryption between nodes, and their checks. Files are not read
// here: the modules that open them check their content.

import { isNodeId, nodeIdRule } from '../../base/endpoint.ts';
import { invalidOption } from '../../base/errors.ts';
import {
  aFlag,
  aPath,
  type OptionRow,
  type OptionTable,
  settingsOf,
} from '../../base/option-table.ts';
import { ownOptions } from '../../base/own-options.ts';
import { shownJson } from '../../base/shown-json.ts';
import type { TlsFiles } from '../../ports/tls-files.ts';
import { problemOfSecrets } from './secret-ring.ts';

/**
 * - `insecure`: no authentication and no encryption. Since that is explicit, the node may listen on
 *   any address.
 * - `tls`: connections are encrypted, and the called node authenticates, but callers do not. The
 *   node may listen on addresses other than loopback only with `insecure: true`.
 * - `mtls`: both sides authenticate with certificates.
 * - `shared-secret`: both sides prove that they have a secret, and sign what they send. Connections
 *   are encrypted only with `tls`.
 */
export type SecurityOptions =
  | { readonly mode: 'insecure' }
  | ({ readonly mode: 'tls'; readonly insecure?: boolean } & TlsFiles)
  | ({ readonly mode: 'mtls' } & TlsFiles)
  | {
      readonly mode: 'shared-secret';
      /**
       * One secret per line, 1 … 4, each of at least 32 characters; empty lines and lines that
       * begin with # are ignored. The first one signs, all are accepted. Either this or `secrets`.
       */
      readonly secretFile?: string;
      /** Like the lines of `secretFile`. */
      readonly secrets?: readonly string[];
      readonly tls?: TlsFiles;
    };

const tlsTable: OptionTable<TlsFiles> = {
  certificateFile: { ...aPath("the file with this node's certificate"), isRequired: true },
  keyFile: { ...aPath("the file with the certificate's key"), isRequired: true },
  caFile: aPath('the file with the CAs of the others'),
  pins: { expected: 'an object of keys by name', accepts: arePins },
};

const modeRow: OptionRow = {
  choices: ['insecure', 'tls', 'mtls', 'shared-secret'],
  isRequired: true,
};

/** The options of each mode. */
export const securityOptionTables: Readonly<
  Record<SecurityOptions['mode'], Readonly<Record<string, OptionRow>>>
> = {
  insecure: { mode: modeRow },
  tls: { mode: modeRow, insecure: aFlag, ...tlsTable },
  mtls: { mode: modeRow, ...tlsTable },
  'shared-secret': {
    mode: modeRow,
    secretFile: aPath('the file with the secrets'),
    secrets: { expected: 'a list of strings', accepts: areSecrets, isSecret: true },
    tls: { expected: 'an object', accepts: isRecord },
  },
};

/**
 * Returns a plain copy of the options if they are valid.
 *
 * @throws INVALID_OPTION `details.option` names the option: `security.pins`, `security.tls.caFile`,
 *   …
 */
export function checkedSecurity(given: SecurityOptions): SecurityOptions {
  if (!isRecord(given)) throw invalidOption('security', `is ${shown(given)}; expected an object`);
  const options = ownSecurity(given);
  const prefix = 'security.';
  settingsOf<object>({ mode: modeRow }, { mode: options.mode }, { prefix });
  settingsOf<object>(securityOptionTables[options.mode], options, {
    prefix,
    owner: `mode ${options.mode}`,
  });
  if (options.mode === 'shared-secret') {
    checkEither(prefix, options, ['secretFile', 'secrets']);
    if (options.tls !== undefined) {
      settingsOf(tlsTable, options.tls, { prefix: 'security.tls.' });
      checkEither('security.tls.', options.tls, ['caFile', 'pins']);
    }
  } else if (options.mode !== 'insecure') checkEither(prefix, options, ['caFile', 'pins']);
  return structuredClone(options);
}

/**
 * Includes what is inherited, also in `tls` and `pins`. An option of another mode is refused later.
 */
function ownSecurity<Options extends object>(given: Options): Options {
  const names = Object.values(securityOptionTables).flatMap((table) => Object.keys(table));
  const options: Options & { readonly tls?: object; readonly pins?: object } = ownOptions(
    given,
    names,
  );
  const { tls, pins } = options;
  return {
    ...options,
    ...(isRecord(tls) && { tls: ownSecurity(tls as object) }),
    ...(pins && { pins: ownOptions(pins) }),
  };
}

/** Exactly one of two options must be given. */
function checkEither<Options>(
  prefix: string,
  options: Options,
  [file, other]: readonly [keyof Options & string, keyof Options & string],
): void {
  if (options[file] === undefined && options[other] === undefined)
    throw invalidOption(prefix + file, `is missing: name the file, or give ${other}`);
  if (options[file] !== undefined && options[other] !== undefined)
    throw invalidOption(prefix + other, `is given and ${file} too: leave one of them out`);
}

function isRecord(value: unknown): boolean {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** @throws INVALID_OPTION for an object with a bad name or key */
function arePins(value: unknown, option: string): boolean {
  if (!isRecord(value)) return false;
  const entries = Object.entries(value as object);
  if (entries.length === 0)
    throw invalidOption(option, 'is empty: give the keys of all other nodes');
  for (const [name, pinned] of entries) {
    if (!isNodeId(name))
      throw invalidOption(option, `has the name ${shown(name)}; it is ${nodeIdRule}`);
    const pins: readonly unknown[] = Array.isArray(pinned) ? pinned : [pinned];
    if (pins.length === 0)
      throw invalidOption(option, `has no key for ${name}: give one, or leave it out`);
    for (const pin of pins) {
      if (typeof pin === 'string' && pinPattern.test(pin)) continue;
      throw invalidOption(
        option,
        `has ${shown(pin)} for ${name}; it is sha256/ and 44 characters, the BASE64 of the SHA-256 of the public key (SubjectPublicKeyInfo, DER)`,
      );
    }
  }
  return true;
}

/** The last character encodes only four bits, so not every character is possible. */
const pinPattern = /^sha256\/[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/;

/** @throws INVALID_OPTION for a list with a bad secret, which the message does not show */
function areSecrets(secrets: unknown, option: string): boolean {
  if (!Array.isArray(secrets) || secrets.some((secret) => typeof secret !== 'string')) return false;
  const problem = problemOfSecrets(secrets);
  if (problem !== undefined) throw invalidOption(option, `is not valid: ${problem}`);
  return true;
}

function shown(value: unknown): string {
  return typeof value === 'string' ? shownJson(value, 128) : String(value).slice(0, 128);
}
