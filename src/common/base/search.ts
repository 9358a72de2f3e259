/** Returns the index of the first element for which `isBefore` is false. It must be false for all later ones too. */
export function partitionPoint<T>(elements: readonly T[], isBefore: (element: T) => boolean): number {
  let low = 0;
  for (let high = elements.length; low < high;) {
    const middle = (low + high) >>> 1;
    if (isBefore(elements[middle]!)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns the index of the first of the sorted values that is not below `value`. */
export function lowerBound<T extends string | number>(sorted: readonly T[], value: T): number {
  return partitionPoint(sorted, one => one < value);
}
