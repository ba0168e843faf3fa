// What a node keeps for balancing.

export interface BalanceWork {
  isRunning: boolean;
}

export function newBalanceWork(): BalanceWork {
  return { isRunning: false };
}
