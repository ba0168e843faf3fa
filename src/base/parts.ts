// State that a higher folder keeps in an object of a lower one, which must not import its type.

/** By the function that has made each. */
export type Parts = Map<object, unknown>;

/** The owner's one result of `make`, which must be the same function at every call. */
export function partOf<Owner extends { readonly parts: Parts }, Part>(
  owner: Owner,
  make: (owner: Owner) => Part,
): Part {
  if (!owner.parts.has(make)) owner.parts.set(make, make(owner));
  return owner.parts.get(make) as Part;
}
