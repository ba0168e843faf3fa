// How a service without builds tells its node what its commands are, so that the node can notice
// one that was edited without a new version (docs/internals/edits.md).

/** What is left of a command's text without comments, layout and the names of variables. */
export interface Fingerprint {
  readonly version: number;
  /** Empty for the function `apply`. */
  readonly command: string;
  /** A hash of its syntax. A minifier rewrites that, so it says nothing about another form. */
  readonly syntax: string;
  readonly isMinified: boolean;
  /** The operators of its arithmetic, which a minifier keeps. */
  readonly operators: string;
  /** Likewise its numbers and the names of properties, as the bits of a set in hexadecimal. */
  readonly words: string;
}

/** The machine's name is empty for the option `stateMachine`. */
export type MachineFingerprint = Fingerprint & { readonly machine: string };

/** A property of the result of `defineMachine`. All copies of the package share the key. */
export const fingerprintsKey: unique symbol = Symbol.for('kommander.fingerprints');

interface WithFingerprints {
  readonly [fingerprintsKey]?: () => readonly Fingerprint[];
}

/** The fingerprints of the services in a node's options. */
export function fingerprintsIn(
  machines: Iterable<readonly [name: string, machine: unknown]>,
  stateMachine: unknown,
): MachineFingerprint[] {
  const all = [...machines];
  if (!all.some(([, each]) => each === stateMachine)) all.push(['', stateMachine]);
  return all.flatMap(([machine, factory]) => {
    const { [fingerprintsKey]: fingerprintsOf } = Object(factory) as WithFingerprints;
    return (fingerprintsOf?.() ?? []).map((each) => ({ ...each, machine }));
  });
}

export function isEdited(one: Fingerprint, other: Fingerprint): boolean {
  if (one.isMinified === other.isMinified) return one.syntax !== other.syntax;
  const [plain, minified] = one.isMinified ? [other, one] : [one, other];
  // A minifier may bring in the values of constants, so its words may be more.
  const lost = BigInt(`0x${plain.words}`) & ~BigInt(`0x${minified.words}`);
  return lost !== 0n || plain.operators !== minified.operators;
}

/**
 * The commands that both sides have, with other code. A command that only one has needs no
 * fingerprint: a replica that lacks it stops at its entry.
 */
export function editedCommands(
  own: readonly MachineFingerprint[],
  others: readonly MachineFingerprint[],
): MachineFingerprint[] {
  const byKey = new Map(others.map((each) => [commandKeyOf(each), each]));
  return own.filter((each) => isEdited(each, byKey.get(commandKeyOf(each)) ?? each));
}

export function commandKeyOf({ machine, version, command }: MachineFingerprint): string {
  return JSON.stringify([machine, version, command]);
}
