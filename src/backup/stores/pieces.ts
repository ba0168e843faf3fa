// What `get` returns, for stores that have read an object whole.

export async function* piecesOf(
  pieces: readonly Uint8Array[],
): AsyncGenerator<Uint8Array, undefined> {
  yield* pieces;
}
