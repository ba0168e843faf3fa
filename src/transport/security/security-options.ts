// The options for authentication and encryption between nodes, and their checks. Files are not read here: the modules that
// open them check their content.

import { isNodeId, nodeIdRule } from '../../base/endpoint.ts';
import { KommanderError } from '../../base/errors.ts';
import type { TlsFiles } from '../../net/index.ts';
import { problemOfSecrets } from './secret-ring.ts';

/**
 * - `insecure`: no authentication and no encryption. Since that is explicit, the node may listen on any address.
 * - `tls`: connections are encrypted, and the called node authenticates, but callers do not. The node may listen on addresses other
 *   than loopback only with `insecure: true`.
 * - `mtls`: both sides authenticate with certificates.
 * - `shared-secret`: both sides prove that they have a secret, and sign what they send. Connections are encrypted only with `tls`.
 */
export type SecurityOptions =
  | { readonly mode: 'insecure' }
  | ({ readonly mode: 'tls'; readonly insecure?: boolean } & TlsFiles)
  | ({ readonly mode: 'mtls' } & TlsFiles)
  | {
      readonly mode: 'shared-secret';
      /**
       * One secret per line, 1 … 4, each of at least 32 characters; empty lines and lines that begin with # are ignored.
       * The first one signs, all are accepted. Either this or `secrets`.
       */
      readonly secretFile?: string;
      /** Like the lines of `secretFile`. */
      readonly secrets?: readonly string[];
      readonly tls?: TlsFiles;
    };

const tlsFileOptions = ['certificateFile', 'keyFile', 'caFile', 'pins'] as const;

/** The options of each mode. */
const modeOptions: Readonly<Record<SecurityOptions['mode'], readonly string[]>> = {
  insecure: ['mode'],
  tls: ['mode', 'insecure', ...tlsFileOptions],
  mtls: ['mode', ...tlsFileOptions],
  'shared-secret': ['mode', 'secretFile', 'secrets', 'tls'],
};

/**
 * Returns a copy of `options` if they are valid.
 *
 * @throws INVALID_OPTION `details.option` names the option: `security.pins`, `security.tls.caFile`, …
 */
export function checkedSecurity(options: SecurityOptions): SecurityOptions {
  const given = checkObject('security', options);
  const { mode } = given;
  if (typeof mode !== 'string' || !Object.hasOwn(modeOptions, mode)) {
    const modes = Object.keys(modeOptions).join(', ');
    throw invalid('security.mode', `is ${shown(mode)}; it is one of ${modes}`);
  }
  const names = modeOptions[mode as SecurityOptions['mode']];
  checkNames('security', given, { names, of: `mode ${mode}` });
  if (mode === 'tls' || mode === 'mtls') checkTlsFiles('security', given);
  if (mode === 'shared-secret') {
    checkSecrets(given);
    if (given.tls !== undefined) {
      const files = checkObject('security.tls', given.tls);
      checkNames('security.tls', files, { names: tlsFileOptions, of: 'security.tls' });
      checkTlsFiles('security.tls', files);
    }
  }
  const { insecure } = given;
  if (insecure !== undefined && typeof insecure !== 'boolean') {
    throw invalid('security.insecure', `is ${shown(insecure)}; it is true or false`);
  }
  return structuredClone(options);
}

/** Options from callers without type checks. */
type Given = Readonly<Record<string, unknown>>;

function checkObject(option: string, value: unknown): Given {
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return value as Given;
  throw invalid(option, `is ${shown(value)}; it is an object`);
}

function checkNames(
  option: string,
  given: Given,
  known: { readonly names: readonly string[]; readonly of: string },
): void {
  for (const name of Object.keys(given)) {
    if (known.names.includes(name)) continue;
    throw invalid(`${option}.${name}`, `is not known; ${known.of} takes ${known.names.join(', ')}`);
  }
}

function checkTlsFiles(option: string, given: Given): void {
  checkPath(
    `${option}.certificateFile`,
    given.certificateFile,
    "the file with this node's certificate",
  );
  checkPath(`${option}.keyFile`, given.keyFile, "the file with the certificate's key");
  const { caFile, pins } = given;
  if (caFile !== undefined && pins !== undefined) {
    throw invalid(`${option}.pins`, 'is given and caFile too: leave one of them out');
  }
  if (pins === undefined) {
    checkPath(
      `${option}.caFile`,
      caFile,
      'the file with the authorities of the others, or give pins',
    );
  } else checkPins(`${option}.pins`, pins);
}

function checkPath(option: string, value: unknown, what: string): void {
  if (typeof value === 'string' && value !== '') return;
  throw invalid(option, `is ${value === undefined ? 'missing' : shown(value)}: name ${what}`);
}

function checkPins(option: string, value: unknown): void {
  const entries = Object.entries(checkObject(option, value));
  if (entries.length === 0) throw invalid(option, 'is empty: give the keys of all other nodes');
  for (const [name, pinned] of entries) {
    if (!isNodeId(name)) throw invalid(option, `has the name ${shown(name)}; it is ${nodeIdRule}`);
    const pins: readonly unknown[] = Array.isArray(pinned) ? pinned : [pinned];
    if (pins.length === 0)
      throw invalid(option, `has no key for ${name}: give one, or leave it out`);
    for (const pin of pins) {
      if (typeof pin === 'string' && pinPattern.test(pin)) continue;
      throw invalid(
        option,
        `has ${shown(pin)} for ${name}; it is sha256/ and 44 characters, the BASE64 of the SHA-256 of the public key (SubjectPublicKeyInfo, DER)`,
      );
    }
  }
}

/** The last character encodes only four bits, so not every character is possible. */
const pinPattern = /^sha256\/[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/;

/** Errors never show a secret. */
function checkSecrets({ secretFile, secrets }: Given): void {
  if (secretFile !== undefined && secrets !== undefined) {
    throw invalid('security.secrets', 'is given and secretFile too: leave one of them out');
  }
  if (secrets === undefined) {
    checkPath('security.secretFile', secretFile, 'the file with the secrets, or give secrets');
    return;
  }
  const isList = Array.isArray(secrets) && secrets.every((secret) => typeof secret === 'string');
  if (!isList) throw invalid('security.secrets', 'is no list of texts');
  const problem = problemOfSecrets(secrets);
  if (problem !== undefined) throw invalid('security.secrets', `is not valid: ${problem}`);
}

function shown(value: unknown): string {
  return typeof value === 'string' ? `"${value.slice(0, 128)}"` : String(value).slice(0, 128);
}

function invalid(option: string, why: string): KommanderError {
  return new KommanderError(`option ${option} ${why}`, {
    code: 'INVALID_OPTION',
    details: { option },
  });
}
