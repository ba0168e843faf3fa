// Lets a higher layer attach lazily created state (a "part") to an object of a lower layer, which
// must not import the state's type.

/** The parts of one owner, each under the function that has made it. */
export type Parts = Map<object, unknown>;

/**
 * The owner's part, which `make` makes at the first call. `make` is also its key, so it must be the
 * same function at every call.
 */
export function partOf<Owner extends { readonly parts: Parts }, Part>(
  owner: Owner,
  make: (owner: Owner) => Part,
): Part {
  if (!owner.parts.has(make)) owner.parts.set(make, make(owner));
  return owner.parts.get(make) as Part;
}
