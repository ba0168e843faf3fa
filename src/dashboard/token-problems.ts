// Why a token does not open the dashboard. The page checks the form of a token itself, because a
// browser cannot send every text in a header, and a node ends a request whose head is too long.

/** As in the node's file of tokens. */
const lengthMax = 1_024;

const forNodes = 'Enter a full or read-only token.';
const signed = `This is a signed token, which reaches only its service. ${forNodes}`;

/** By the `details.reason` of the node's refusal. */
export const refusedTokens: ReadonlyMap<unknown, string> = new Map([
  [
    'no-token',
    'The token has not reached the node. A proxy must pass on the header `Authorization`.',
  ],
  ['wrong-token', 'This node does not accept the token.'],
  ['keys-only', `This token is for keys alone. ${forNodes}`],
  ['service-only', signed],
  ['expired-token', signed],
  ['wrong-claims', signed],
]);

/** Undefined if a node could have this token. No message quotes a part of it. */
export function malformedToken(token: string): string | undefined {
  if (token === '') return 'The field has only blanks. Enter a token.';
  if (/^(?:authorization:\s*)?bearer\s/i.test(token))
    return 'Enter the token alone, without `Bearer` before it.';
  if (/\s/.test(token)) return 'A token has no spaces or line breaks. Enter one token alone.';
  if (/[^!-~]/.test(token))
    return 'This text has a character that no token has: one outside of ASCII, or an invisible one.';
  if (token.length > lengthMax)
    return 'This text is too long: a token has at most 1,024 characters.';
  return undefined;
}
