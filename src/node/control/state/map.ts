// What a node keeps to spread the partition map and to follow it.

export interface MapWork {
  isFetching: boolean;
}

export function newMapWork(): MapWork {
  return { isFetching: false };
}
