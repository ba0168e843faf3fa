// A process may hold several copies of this package: tsx loads one for `require` and another for
// `import()`, and a bundle or a dependency may bring its own. Objects that cross from one copy to
// another are recognised by keys of the global symbol registry, which are made here. All releases
// share these keys, so a key needs a new name if the shape of its objects changes.

/**
 * Makes `instanceof` of a class true also for instances of the same class in other copies.
 * Subclasses are not affected.
 *
 * @param name stated, because a minifier renames classes
 */
export function recogniseCopies(type: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`kommander.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      if (typeof value !== 'object' || value === null) return false;
      const prototype = Reflect.getPrototypeOf(value);
      return prototype !== null && brand in prototype;
    },
  });
}

/** One value for all copies in this thread: that of the first which asks. */
export function sharedValue<Value>(name: string, value: Value): Value {
  const key = Symbol.for(`kommander.${name}`);
  if (!(key in globalThis)) Object.defineProperty(globalThis, key, { value });
  return Reflect.get(globalThis, key) as Value;
}
