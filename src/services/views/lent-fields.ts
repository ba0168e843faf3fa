// Lets a class add its private fields to any object. No reflection, copy or encoding shows such a
// field, and it costs far less than an entry in a WeakMap.

/** `new` on a subclass gives `object` the private fields of that subclass. */
export class Lender {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the subclass then takes it for `this`
    return object;
  }
}
