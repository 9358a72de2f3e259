import { expect, it } from 'vitest';
import { KeyProver } from '../../../../src/cluster/links/io/key-prover.js';
import { seededKey } from '../../../support/unit/common/base/seeded-bytes.js';

const REALMS = ['', 'gold', 'silver'];
const SAID = [0, Buffer.from('hello'), Buffer.from('welcome')] as const;

it.each([{ keys: [] }, { keys: [seededKey('key')] }])(
  'takes proofs of its own realm alone: case %#',
  ({ keys }) => {
    for (const realm of REALMS) {
      const proof = new KeyProver(keys, realm).prove(...SAID);
      expect(REALMS.filter(other => new KeyProver(keys, other).verifies(...SAID, proof))).toEqual([realm]);
    }
  },
);
