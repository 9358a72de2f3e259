import { execFileSync } from 'node:child_process';
import path from 'node:path';

export interface Certificate {
  readonly certFile: string;
  readonly keyFile: string;
}

/** Writes a self-signed P-256 certificate for localhost into `directory`. It needs the program `openssl`. */
export function makeCertificate(directory: string): Certificate {
  const certFile = path.join(directory, 'certificate.pem');
  const keyFile = path.join(directory, 'key.pem');
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost';
  execFileSync('openssl', [...request.split(' '), '-keyout', keyFile, '-out', certFile], { stdio: 'pipe' });
  return { certFile, keyFile };
}
