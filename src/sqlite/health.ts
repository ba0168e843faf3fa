// Classifies the errors of a database (full disk, lock, damage), and reports the database's worst
// trouble to the node, which logs it, hands leadership over, and rebuilds the replica
// (`node/replica/machine-store/store-troubles.ts`).

import { MalformedBytesError } from '../base/bytes.ts';
import { isError } from '../base/thrown.ts';
import { reasonOf } from '../services/commands/thrown.ts';
import { type Instance, type StoreTrouble, troubleKinds } from '../services/instance.ts';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import { canWriteSmallFile, type Files, isDiskFullError } from './files.ts';
import { corruptCode, fullCode } from './result-codes.ts';

/** SQLite's primary result codes. */
const codes = {
  busy: 5,
  io: 10,
  corrupt: corruptCode,
  full: fullCode,
  cannotOpen: 14,
  noDatabase: 26,
};
/** SQLITE_IOERR_FSYNC and SQLITE_IOERR_DIR_FSYNC, after which nobody knows what is on the disk. */
const syncCodes: readonly number[] = [1_034, 1_290];
const causesMax = 8;

/** An error that counts as damage, although SQLite has not thrown it. */
export function damageError(message: string): Error {
  return Object.assign(new Error(message), { errcode: codes.corrupt });
}

/** An error that counts as a full disk, also once there is space again. */
export function fullError(message: string): Error {
  return Object.assign(new Error(message), { errcode: codes.full });
}

/** Marks the error of a write that might have fitted, but not beside its checkpoint. */
export function asPrecaution(error: unknown): unknown {
  Object.assign(Object(rootOf(error)), { isPrecaution: true });
  return error;
}

/** Whether `asPrecaution` has marked this error. */
export function isPrecaution(error: unknown): boolean {
  return (rootOf(error) as { readonly isPrecaution?: true } | undefined)?.isPrecaution === true;
}

/** Whether the disk was full. This may try a write, so call it before anything is deleted. */
export function isFull(error: unknown, files: Files): boolean {
  const root = rootOf(error);
  const code = sqliteCodeOf(root);
  if (code === undefined) return isDiskFullError(root);
  if (code === codes.full) return true;
  // SQLite has no code of its own for a quota, nor for a file that cannot be created or mapped.
  const mayBeFull = [codes.io, codes.cannotOpen].includes(code & 0xff) && !syncCodes.includes(code);
  return mayBeFull && !canWriteSmallFile(files);
}

/**
 * Whether the error means that the file cannot be trusted. A full disk can cause such an error too,
 * which only `isFull` tells.
 */
export function isDamage(error: unknown): boolean {
  const root = rootOf(error);
  const code = sqliteCodeOf(root);
  if (code === undefined)
    return root instanceof MalformedBytesError || (root as NodeJS.ErrnoException)?.code === 'EIO';
  return [codes.io, codes.corrupt, codes.noDatabase].includes(code & 0xff);
}

/** Whether another connection has held a lock that the work needed. */
export function isLocked(error: unknown): boolean {
  return ((sqliteCodeOf(rootOf(error)) ?? 0) & 0xff) === codes.busy;
}

/** Whether the same work may succeed later, with space on the disk or without the lock. */
export function isTransientError(error: unknown, files: Files): boolean {
  return isLocked(error) || isFull(error, files);
}

/** What an operator must do about an error that has stopped the replica. */
export const failureAdvice = 'check its disk, then restart the node';

const texts: Readonly<Record<StoreTrouble['kind'], string>> = {
  failed: 'has failed',
  unusable: 'is damaged',
  damaged: 'is damaged',
  full: 'has no space on its disk',
  locked: 'is locked',
  held: 'cannot shorten its write-ahead log',
  reopened: 'was fixed and opened again',
};

/** The present troubles of one replica's database. `troubleKinds` explains and ranks them. */
export class Health {
  readonly #instance: Instance<object>;
  readonly #messages = new Map<StoreTrouble['kind'], string>();
  #isPrecaution = false;

  constructor(instance: Instance<object>) {
    this.#instance = instance;
  }

  get isDamaged(): boolean {
    return this.#messages.has('damaged') || this.#messages.has('unusable');
  }

  /** The first reason stays until the trouble ends. */
  begin(kind: StoreTrouble['kind'], { path }: Files, reason: unknown): void {
    if (this.#messages.has(kind)) return;
    const text = typeof reason === 'string' ? reason : reasonOf(rootOf(reason));
    const advice = kind === 'failed' ? `; ${failureAdvice}` : '';
    if (kind === 'full') this.#isPrecaution = isPrecaution(reason);
    this.#messages.set(kind, `the database ${path} ${texts[kind]}: ${text}${advice}`);
    this.#report();
  }

  end(...kinds: readonly StoreTrouble['kind'][]): void {
    if (kinds.filter((kind) => this.#messages.delete(kind)).length > 0) this.#report();
  }

  #report(): void {
    const { home, partitionId = 0 } = this.#instance;
    const kind = troubleKinds.find((each) => this.#messages.has(each));
    const trouble = kind && { kind, message: this.#messages.get(kind) as string };
    const isMarked = kind === 'full' && this.#isPrecaution;
    home?.onTrouble?.(
      partitionId,
      trouble && isMarked ? { ...trouble, isPrecaution: true } : trouble,
    );
  }
}

function rootOf(error: unknown): unknown {
  let root = error;
  for (let count = 0; count < causesMax && isError(root) && root.cause !== undefined; count++)
    root = root.cause;
  return root;
}
