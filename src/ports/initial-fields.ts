// How a service with a state in memory tells its node which fields `initial` has, so that the node
// can notice a field that was added without a new version.

/** The fields of one object in what `initial` returns, in one version of a service. */
export interface InitialFields {
  /** The number of the version, or the name of its build. */
  readonly version: string;
  /** For a service's first build: the number of the version that ran before it was frozen. */
  readonly unfrozenVersion?: string | undefined;
  /** The way to the object, with a dot after each name. Empty for the state itself. */
  readonly path: string;
  readonly names: readonly string[];
}

/** The most fields that one version lists. */
export const initialFieldsMax = 4_096;

/** A property of the result of `defineMachine`. All copies of the package share the key. */
export const initialFieldsKey: unique symbol = Symbol.for('kommander.initialFields');

export interface WithInitialFields {
  /** @param frozen the definition that the node runs in place of the source, if there is one */
  readonly [initialFieldsKey]?: (frozen?: object) => readonly InitialFields[];
}
