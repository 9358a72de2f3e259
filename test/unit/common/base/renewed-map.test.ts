import { expect, it } from 'vitest';
import { renewedMap } from '../../../../src/common/base/renewed-map.js';

const mapOf = (size: number) => new Map(Array.from({ length: size }, (_, at) => [size - at, at]));

it('copies a small map now and then, in its order, and never a large one', () => {
  const [small, large] = [mapOf(3), mapOf(2000)];
  expect(renewedMap(small, 1023)).toBe(small);
  expect(renewedMap(small, 1024)).not.toBe(small);
  expect([...renewedMap(small, 1024)]).toEqual([...small]);
  expect(renewedMap(large, 1024)).toBe(large);
});
