import { X509Certificate } from 'node:crypto';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { ShoalError } from '../../../../common/base/errors.js';
import { readPem } from '../../../../common/base/io/written-file.js';

/** The paths of the files that make up a server's identity. It has a key with a certificate, pre-shared keys, or both. */
export interface TlsFiles {
  readonly keyFile?: string | undefined;
  /** The certificate, followed by those between it and the authority. */
  readonly certificateFile?: string | undefined;
  /** Authorities that client certificates must come from; the system's when absent. */
  readonly authorityFile?: string | undefined;
  /** The revocation lists of those authorities. */
  readonly revocationFile?: string | undefined;
  readonly passphrase?: string | undefined;
  readonly pskFile?: string | undefined;
}

/** Reads the PEM files and makes sure that they belong together. Throws SHOAL_TLS_CERTIFICATE naming the file. */
export async function checkTlsFiles(files: TlsFiles): Promise<SecureContextOptions> {
  if (files.keyFile === undefined || files.certificateFile === undefined) return {};
  const key = await readPart('key', files.keyFile);
  const cert = await readPart('certificate', files.certificateFile);
  const ca = files.authorityFile === undefined ? undefined : await readPart('authority', files.authorityFile);
  const options: SecureContextOptions = {
    key,
    cert,
    ...(ca === undefined ? {} : { ca }),
    ...(files.revocationFile === undefined ? {} : { crl: await readRevocations(files.revocationFile) }),
    ...(files.passphrase === undefined ? {} : { passphrase: files.passphrase }),
  };
  parseCertificate('certificate', files.certificateFile, cert);
  if (files.authorityFile !== undefined && ca !== undefined)
    parseCertificate('authority', files.authorityFile, ca);
  try {
    createSecureContext(options);
  } catch (error) {
    throw certificateError(
      `key ${files.keyFile} and certificate ${files.certificateFile} cannot be used: ${(error as Error).message}`,
      error,
    );
  }
  return options;
}

async function readPart(role: string, file: string): Promise<Buffer> {
  try {
    return await readPem(file);
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code ?? 'unreadable';
    throw certificateError(`cannot read the ${role} file ${file} (${code})`, error);
  }
}

/** Returns each list of a file by itself, because Node.js reads only the first list of a text. */
async function readRevocations(file: string): Promise<string[]> {
  const text = (await readPart('revocation', file)).toString();
  const crl = text.match(/-----BEGIN X509 CRL-----[^-]*-----END X509 CRL-----/g) ?? [];
  try {
    if (crl.length === 0) throw new Error('no list is found');
    createSecureContext({ crl });
  } catch (error) {
    throw new ShoalError(
      'SHOAL_TLS_CERTIFICATE',
      `tls: the revocation file ${file} holds no valid PEM revocation list`,
      {
        cause: error,
        remedy:
          'Set crlFile to a list in PEM. If yours is in DER, convert it with "openssl crl -inform DER -in FILE -out crl.pem".',
      },
    );
  }
  return crl;
}

function parseCertificate(role: string, file: string, pem: Buffer): void {
  try {
    new X509Certificate(pem);
  } catch (error) {
    throw certificateError(`the ${role} file ${file} holds no PEM certificate`, error);
  }
}

function certificateError(message: string, cause: unknown): ShoalError {
  return new ShoalError('SHOAL_TLS_CERTIFICATE', `tls: ${message}`, { cause });
}
