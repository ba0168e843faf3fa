// Implements `attempt`, which nodes and clients both offer: it calls a command or query, and
// returns a refusal (COMMAND_REFUSED) instead of throwing it.

import { isKommanderError } from './errors.ts';

/** Returns a refusal as a value. Every other error is thrown. */
export async function attempted(result: Promise<unknown>): Promise<unknown> {
  try {
    return { refusal: undefined, result: await result };
  } catch (error) {
    if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
    return { refusal: error.details.refusal, details: error.cause };
  }
}
