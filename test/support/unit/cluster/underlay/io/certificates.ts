import { type Identity, IS_AUTHORITY, issue } from '../../../../e2e/certificates.js';

export interface Authority {
  /** The authority's certificate as PEM. */
  readonly ca: string;
  issue(name: string): Identity;
}

/** basicConstraints: CA:FALSE */
const IS_LEAF = Buffer.from('30090603551d1304023000', 'hex');

/** Creates a certificate authority. Its certificates carry a common name and no address, and serve both ends. */
export function authority(name: string): Authority {
  const ca = issue(name, IS_AUTHORITY);
  return { ca: ca.identity.cert, issue: subject => issue(subject, IS_LEAF, ca).identity };
}
