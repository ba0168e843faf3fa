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
  /** It is of a first build, which stands for the code that ran before the service was frozen. */
  readonly isFrozen: boolean;
  /** How many names from outside it uses. A minifier may put their values in their places. */
  readonly outsideCount: number;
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
  // Builds have exact ids.
  if (one.syntax === other.syntax || (one.isFrozen && other.isFrozen)) return false;
  const isSameForm = one.isMinified === other.isMinified;
  const isInlined = one.outsideCount !== other.outsideCount;
  if (isSameForm && !(one.isMinified && isInlined)) return true;
  // A minifier loses no word and no operator, but what it inlines may bring more.
  const isOneFuller = isSameForm ? one.outsideCount < other.outsideCount : one.isMinified;
  const [fuller, barer] = isOneFuller ? [one, other] : [other, one];
  if ((BigInt(`0x${barer.words}`) & ~BigInt(`0x${fuller.words}`)) !== 0n) return true;
  if (!isInlined) return barer.operators !== fuller.operators;
  return barer.operators.split('').some((sign) => !fuller.operators.includes(sign));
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

/** Under this key, a function that wraps one of the application has that one. */
export const ownFunctionKey: unique symbol = Symbol.for('kommander.ownFunction');
