// The shared secrets of a node: one signs, all are accepted. A file with secrets is read again when
// it changes, so that secrets can be replaced without a restart. secret-proof.ts uses them. Secrets
// are kept as key objects of node:crypto, which do not show their bytes when they are printed.

import { createSecretKey, type KeyObject } from 'node:crypto';
import { constants, type FileHandle, open } from 'node:fs/promises';
import { assert } from '../../base/assert.ts';
import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { isError } from '../../base/thrown.ts';
import { decodeTextFile } from '../../base/written-text.ts';
import type { Clock, Timer } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import { inCredentialsThread } from '../../ports/thread-pool.ts';

/** Characters of the shortest secret: attackers can test guesses offline. */
const secretCharsMin = 32;
/** Secrets at a time: the one that signs, and others during a replacement. */
const secretsMax = 4;
/** Size limit of a file with secrets. */
export const secretFileBytesMax = 16_384;

/** Milliseconds between two checks of the file. */
const pollMs = 1_000;
/** A changed file is read again after this many milliseconds, and used if it is still the same. */
const settleMs = 100;

export interface Secret {
  /** For logs and comparison: a running number, which reveals nothing about the secret. */
  readonly id: string;
  readonly key: KeyObject;
}

/** Exactly one of the two is given. */
export interface SecretSource {
  /** One secret per line; empty lines and lines that begin with `#` are ignored. */
  readonly secretFile?: string | undefined;
  readonly secrets?: readonly string[] | undefined;
}

export interface SecretRing {
  /**
   * 1 to 4 secrets. The first one signs, all are accepted. A secret that is kept stays the same
   * object.
   */
  current(): readonly Secret[];
  /** Calls `listener` after every change of `current()`. @returns removes the listener */
  onChange(listener: () => void): () => void;
  /**
   * Reads `file`, and returns the function that puts it in place of the present one. Absent:
   * the secrets are fixed.
   *
   * @throws INVALID_OPTION
   */
  prepare?(file: string): Promise<() => void>;
  /** Stops checking the file and calling listeners. `current` stays as it is. */
  close(): void;
}

export interface SecretContext {
  readonly clock: Clock;
  readonly observer: Observer;
}

/**
 * Opens a node's secrets. A file is checked every second by reading it, so it may be rewritten,
 * replaced, or a symbolic link whose target changes. It is used once two reads agree. While it is
 * missing or invalid, the present secrets stay in use.
 *
 * @throws INVALID_OPTION there is no valid secret at the start; `details.option` names the option
 */
export async function openSecretRing(
  { secretFile, secrets }: SecretSource,
  context: SecretContext,
): Promise<SecretRing> {
  if (secrets !== undefined) {
    if (secretFile !== undefined) throw invalid('secretFile', 'give it or secrets, not both');
    const loaded = keysOf(secrets);
    if (loaded.problem !== undefined) throw invalid('secrets', loaded.problem);
    const fixed = loaded.keys.map(secretOf);
    return { current: () => fixed, onChange: () => () => {}, close() {} };
  }
  if (secretFile === undefined) throw invalid('secretFile', 'give it or secrets');
  return new FileRing(secretFile, await validKeys(secretFile), context);
}

async function validKeys(file: string): Promise<LoadedSecrets> {
  const loaded = await loadKeys(file);
  if (loaded.problem !== undefined) throw invalid('secretFile', `${file}: ${loaded.problem}`);
  return loaded;
}

class FileRing implements SecretRing {
  #file: string;
  readonly #context: SecretContext;
  readonly #listeners: Set<() => void> = new Set();
  #secrets: readonly Secret[];
  /** The result of the last read. */
  #last: LoadedSecrets;
  /** A problem with the file is reported once, until it is solved. */
  #isProblemReported = false;
  #isExposureReported = false;
  /** Undefined while the file is being read, and after `close`. */
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(file: string, loaded: LoadedSecrets, context: SecretContext) {
    this.#file = file;
    this.#context = context;
    this.#last = loaded;
    this.#secrets = loaded.keys.map(secretOf);
    this.#reportExposure(loaded);
    this.#schedulePoll(pollMs);
  }

  current(): readonly Secret[] {
    return this.#secrets;
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  async prepare(file: string): Promise<() => void> {
    const loaded = await validKeys(file);
    return () => {
      this.#file = file;
      this.#last = loaded;
      this.#adopt(loaded);
    };
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#listeners.clear();
  }

  #schedulePoll(delayMs: number): void {
    assert(this.#timer === undefined, 'the file is read once at a time');
    this.#timer = this.#context.clock.setTimer(delayMs, () => {
      this.#timer = undefined;
      void this.#poll();
    });
  }

  async #poll(): Promise<void> {
    const loaded = await loadKeys(this.#file);
    if (this.#isClosed) return;
    // A file that is being rewritten can be empty or incomplete for a moment.
    const isSettled = isSame(loaded, this.#last);
    this.#last = loaded;
    if (isSettled) this.#adopt(loaded);
    // A listener may have called `close`.
    if (!this.#isClosed) this.#schedulePoll(isSettled ? pollMs : settleMs);
  }

  #adopt(loaded: LoadedSecrets): void {
    this.#reportExposure(loaded);
    if (loaded.problem !== undefined) return this.#reportProblem(loaded.problem);
    this.#isProblemReported = false;
    const present = this.#secrets;
    if (isSameKeys(loaded.keys, present.map(keyOf))) return;
    this.#secrets = loaded.keys.map(
      (key) => present.find((secret) => secret.key.equals(key)) ?? secretOf(key),
    );
    this.#context.observer({
      level: 'info',
      name: 'secrets-read',
      fields: { secretFile: this.#file, count: loaded.keys.length },
    });
    for (const listener of [...this.#listeners]) listener();
  }

  #reportProblem(reason: string): void {
    if (this.#isProblemReported) return;
    this.#isProblemReported = true;
    this.#context.observer({
      level: 'warn',
      name: 'secrets-not-read',
      fields: { secretFile: this.#file, reason, keptCount: this.#secrets.length },
    });
  }

  #reportExposure({ mode }: LoadedSecrets): void {
    // Windows has no such permissions, and Node.js reports made-up ones.
    const isExposed = process.platform !== 'win32' && (mode & 0o077) !== 0;
    if (!isExposed || this.#isExposureReported) return;
    this.#isExposureReported = true;
    this.#context.observer({
      level: 'warn',
      name: 'secret-file-exposed',
      fields: { secretFile: this.#file, mode: (mode & 0o777).toString(8) },
    });
  }
}

/** The result of reading secrets: keys, or a problem. */
interface LoadedSecrets {
  readonly keys: readonly KeyObject[];
  /** Never includes any content of the file. */
  readonly problem: string | undefined;
  /** Type and permissions of the file; 0 if there is none. */
  readonly mode: number;
}

function keyOf({ key }: Secret): KeyObject {
  return key;
}

function isSame(a: LoadedSecrets, b: LoadedSecrets): boolean {
  return a.problem === b.problem && isSameKeys(a.keys, b.keys);
}

function isSameKeys(a: readonly KeyObject[], b: readonly KeyObject[]): boolean {
  return a.length === b.length && a.every((key, at) => b[at]?.equals(key));
}

let secretCount = 0;

function secretOf(key: KeyObject): Secret {
  secretCount += 1;
  return { id: `secret-${secretCount}`, key };
}

function loadKeys(file: string): Promise<LoadedSecrets> {
  return inCredentialsThread(() => keysInFile(file));
}

async function keysInFile(file: string): Promise<LoadedSecrets> {
  let handle: FileHandle | undefined;
  try {
    // Without O_NONBLOCK, opening a pipe without a writer would block one of the few threads for
    // files.
    handle = await open(file, constants.O_RDONLY | constants.O_NONBLOCK);
    const { mode } = await handle.stat();
    if ((mode & constants.S_IFMT) !== constants.S_IFREG) return problem('it is no file', mode);
    const buffer = new Uint8Array(secretFileBytesMax + 1);
    const { bytesRead } = await handle.read(buffer, 0, buffer.byteLength, 0);
    if (bytesRead > secretFileBytesMax)
      return problem(`it has more than ${secretFileBytesMax} bytes`, mode);
    return { ...keysOf(linesOf(buffer.subarray(0, bytesRead))), mode };
  } catch (error) {
    if (error instanceof MalformedBytesError) return problem(error.message);
    if (isError(error) && 'code' in error)
      return problem(`it cannot be read: ${String(error.code)}`);
    throw error;
  } finally {
    // The file was only read, so a failure to close it loses nothing.
    await handle?.close().catch(() => {});
  }
}

function problem(text: string, mode = 0): LoadedSecrets {
  return { keys: [], problem: text, mode };
}

/** @throws MalformedBytesError the encoding is not UTF-8 */
function linesOf(bytes: Uint8Array): string[] {
  return decodeTextFile(bytes)
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '' && !line.startsWith('#'));
}

/** Why `secrets` are invalid, without showing any of them; undefined if they are valid. */
export function problemOfSecrets(secrets: readonly string[]): string | undefined {
  return keysOf(secrets).problem;
}

/** Spaces around a secret are ignored: they are invisible, and other nodes may not have them. */
function keysOf(texts: readonly string[]): LoadedSecrets {
  const secrets = [...new Set(texts.map((text) => text.trim()))];
  const shortAt = secrets.findIndex((secret) => secret.length < secretCharsMin);
  // Reject a secret with a line break or a leading `#`. It may be the text of a whole file, from
  // which other nodes would read several secrets.
  const noLineAt = secrets.findIndex((secret) => /^#|[\r\n]/.test(secret));
  if (secrets.length === 0) return problem('it holds no secret');
  if (secrets.length > secretsMax)
    return problem(`it holds ${secrets.length} secrets, ${secretsMax} are allowed`);
  if (shortAt >= 0)
    return problem(
      `secret ${shortAt + 1} is shorter than ${secretCharsMin} characters: draw one, as with "openssl rand -hex 32"`,
    );
  if (noLineAt >= 0)
    return problem(`secret ${noLineAt + 1} is not one line, or begins with # as a comment does`);
  const keys = secrets.map((secret) => createSecretKey(utf8Bytes(secret)));
  return { keys, problem: undefined, mode: 0 };
}

function invalid(option: string, why: string): KommanderError {
  return new KommanderError(`option ${option}: ${why}`, {
    code: 'INVALID_OPTION',
    details: { option },
  });
}
