// Encrypts the objects of any store with AES-256-GCM. Each object has a key of its own, derived
// from the backup's key and a random salt, so no nonce is used twice. Its name is authenticated, so
// it cannot pass for another. Names and sizes stay visible.
//
//   "KMDRENC" | version 1 | id of the key (8) | salt (16) | ciphertext | tag (16)

import { createCipheriv, createDecipheriv, hkdfSync } from 'node:crypto';
import { must } from '../../base/assert.ts';
import { invalidOption, KommanderError } from '../../base/errors.ts';
import { type BackupStore, backupKeyOf, storedBytesMax } from '../../ports/backup-store.ts';
import { drawNonce } from '../../time/seed.ts';
import { piecesOf } from './pieces.ts';

const magic = Buffer.from('KMDRENC');
const formatVersion = 1;
const offsets = { version: 7, keyId: 8, salt: 16, ciphertext: 32 } as const;
const tagBytes = 16;
const anotherPath = 'a backup keeps its key, so to change that, back up to another path';

/** `get` throws INVALID_OPTION for another key or none, and BACKUP_CORRUPT for changed bytes. */
export function encryptedStore(store: BackupStore, keyText: string): BackupStore {
  const key = must(backupKeyOf(keyText), 'the options were checked');
  const keyId = Buffer.from(hkdfSync('sha256', key, '', 'kommander backup key id', 8));
  return {
    ...listingOf(store),
    putIfAbsent(name, bytes, call) {
      const salt = Buffer.from(drawNonce(), 'hex');
      const head = Buffer.concat([magic, Uint8Array.of(formatVersion), keyId, salt]);
      const cipher = createCipheriv('aes-256-gcm', ...secretsOf(key, head));
      cipher.setAAD(Buffer.from(name));
      const parts = [head, cipher.update(bytes), cipher.final(), cipher.getAuthTag()];
      return store.putIfAbsent(name, Buffer.concat(parts), call);
    },
    async get(name, call) {
      const pieces = await store.get(name, call);
      if (pieces === undefined) return undefined;
      return piecesOf([decrypted({ key, keyId }, name, await wholeOf(name, pieces))]);
    },
  };
}

/** A store without a key, whose `get` says so when an object needs one. */
export function plainStore(store: BackupStore): BackupStore {
  return {
    ...listingOf(store),
    putIfAbsent: (name, bytes, call) => store.putIfAbsent(name, bytes, call),
    async get(name, call) {
      const pieces = await store.get(name, call);
      if (pieces === undefined) return undefined;
      const bytes = await wholeOf(name, pieces);
      if (!isEncrypted(bytes)) return piecesOf([bytes]);
      throw invalidOption(
        'key',
        `is missing, but ${name} is encrypted; give the backup's key, to a command with --backup-key-file`,
      );
    },
  };
}

/** Calls the methods on the store itself, because it may be an instance of a class. */
function listingOf(store: BackupStore): Pick<BackupStore, 'list' | 'delete'> {
  return {
    list: (prefix, call) => store.list(prefix, call),
    delete: (name, call) => store.delete(name, call),
  };
}

function decrypted(
  { key, keyId }: { readonly key: Uint8Array; readonly keyId: Buffer },
  name: string,
  bytes: Buffer,
): Uint8Array {
  const isShort = bytes.byteLength < offsets.ciphertext + tagBytes;
  if (isShort && magic.subarray(0, bytes.byteLength).equals(bytes.subarray(0, magic.byteLength)))
    throw damaged(name, 'is cut short');
  // Accepting a plain object would let anybody who can write to the store choose what is restored.
  if (!isEncrypted(bytes))
    throw invalidOption('key', `is given, but ${name} is not encrypted; omit it: ${anotherPath}`);
  if (bytes[offsets.version] !== formatVersion)
    throw damaged(name, 'is damaged, or a later release has encrypted it');
  // Only the id tells a wrong key from damage.
  if (!keyId.equals(bytes.subarray(offsets.keyId, offsets.salt)))
    throw invalidOption(
      'key',
      `is not the one that has encrypted ${name}; give that one: ${anotherPath}`,
    );
  const head = bytes.subarray(0, offsets.ciphertext);
  const decipher = createDecipheriv('aes-256-gcm', ...secretsOf(key, head));
  decipher.setAAD(Buffer.from(name)).setAuthTag(bytes.subarray(-tagBytes));
  const plain = decipher.update(bytes.subarray(offsets.ciphertext, -tagBytes));
  try {
    decipher.final();
  } catch {
    throw damaged(name, 'was changed or renamed after it was encrypted');
  }
  return plain;
}

/** The key and the nonce of one object. */
function secretsOf(key: Uint8Array, head: Uint8Array): [key: Uint8Array, nonce: Uint8Array] {
  const bytes = new Uint8Array(hkdfSync('sha256', key, head, 'kommander backup object', 44));
  return [bytes.subarray(0, 32), bytes.subarray(32)];
}

function isEncrypted(bytes: Buffer): boolean {
  return magic.equals(bytes.subarray(0, magic.byteLength));
}

/** Reads an object whole, because nothing of it may be used before its tag is checked. */
async function wholeOf(name: string, pieces: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const all: Uint8Array[] = [];
  let byteCount = 0;
  for await (const piece of pieces) {
    all.push(piece);
    byteCount += piece.byteLength;
    if (byteCount > storedBytesMax) throw damaged(name, `has more than ${storedBytesMax} bytes`);
  }
  const [only] = all;
  return all.length === 1 && only !== undefined
    ? Buffer.from(only.buffer, only.byteOffset, only.byteLength)
    : Buffer.concat(all);
}

function damaged(file: string, what: string): KommanderError {
  const reason = `${file} ${what}`;
  return new KommanderError(`the backup cannot be used: ${reason}; restore to another time`, {
    code: 'BACKUP_CORRUPT',
    details: { reason, file },
  });
}
