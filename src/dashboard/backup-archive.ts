// Turns the stream of a backup (docs/internals/stored-formats.md#backups) into a tar file of the
// directory that `kommander backup` writes. A stream without its manifest gives no file. The
// checksums are left to `kommander restore`.

/** A browser holds the whole file before it saves it. */
export const archiveBytesMax = 1_073_741_824;

const kinds = { file: 1, bytes: 2, manifest: 3, failure: 4 };
const frameHeadBytes = 5;
const blockBytes = 512;

type Bytes = Uint8Array<ArrayBuffer>;

interface Archive {
  /** The name of the directory inside the tar file. */
  readonly name: string;
  readonly time: Date;
  readonly onBytes: (receivedBytes: number) => void;
}

/** @throws the backup has failed, is incomplete or too large */
export async function archiveOf(response: Response, archive: Archive): Promise<Blob> {
  const files: { readonly name: string; readonly pieces: Bytes[] }[] = [];
  for await (const { kind, bytes } of framesOf(response, archive)) {
    const text = (): string => new TextDecoder().decode(bytes);
    if (kind === kinds.failure) throw new Error((JSON.parse(text()) as Error).message);
    if (kind === kinds.file) files.push({ name: text(), pieces: [] });
    if (kind === kinds.bytes) files.at(-1)?.pieces.push(bytes);
    if (kind !== kinds.manifest) continue;
    const parts = [...files, { name: 'manifest.json', pieces: [bytes] }].flatMap(
      ({ name, pieces }) => {
        const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
        return [
          tarHeader(archive, name, length),
          ...pieces,
          new Uint8Array(-length & (blockBytes - 1)),
        ];
      },
    );
    return new Blob([...parts, new Uint8Array(2 * blockBytes)], { type: 'application/x-tar' });
  }
  throw new Error('the backup ended before it was complete; nothing was saved');
}

async function* framesOf(
  { body }: Response,
  { onBytes }: Archive,
): AsyncGenerator<{ kind: number; bytes: Bytes }> {
  const reader = (body as ReadableStream<Bytes>).getReader();
  let rest: Bytes = new Uint8Array();
  let takenBytes = 0;

  async function readExactly(length: number): Promise<Bytes | undefined> {
    takenBytes += length;
    if (takenBytes > archiveBytesMax) {
      await reader.cancel();
      throw new Error('the backup is too large for a browser: use `kommander backup`');
    }
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length;) {
      if (rest.length === 0) {
        const { done, value } = await reader.read();
        if (done) return undefined;
        rest = value;
        onBytes(takenBytes);
      }
      const piece = rest.subarray(0, length - at);
      bytes.set(piece, at);
      at += piece.length;
      rest = rest.subarray(piece.length);
    }
    return bytes;
  }

  for (;;) {
    const head = await readExactly(frameHeadBytes);
    const bytes = head && (await readExactly(new DataView(head.buffer).getUint32(1, true)));
    if (!head || !bytes) return;
    yield { kind: head[0] ?? 0, bytes };
  }
}

/**
 * POSIX ustar: name, mode, owner, group, length, time, checksum, type, and later the format's magic
 * string.
 */
function tarHeader({ name, time }: Archive, file: string, length: number): Bytes {
  const octal = (value: number, width: number): string =>
    `${Math.floor(value)
      .toString(8)
      .padStart(width - 1, '0')}\0`;
  const header = new Uint8Array(blockBytes);
  const write = (at: number, ...fields: string[]): void =>
    header.set(new TextEncoder().encode(fields.join('')), at);
  write(0, `${name}/${file}`);
  write(100, octal(0o600, 8), octal(0, 8), octal(0, 8), octal(length, 12));
  write(136, octal(time.getTime() / 1_000, 12), ' '.repeat(8), '0');
  write(257, 'ustar\0', '00');
  const checksum = header.reduce((sum, byte) => sum + byte, 0);
  write(148, octal(checksum, 7));
  return header;
}
