/**
 * Creates the cluster's certificate authority (CA), and the certificates that the CA signs (RFC
 * 5280). All keys are ECDSA on P-256, and are passed as PEM.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  sign,
  X509Certificate,
} from 'node:crypto';
import { isIP } from 'node:net';
import { AsnConvert, OctetString } from '@peculiar/asn1-schema';
import {
  AlgorithmIdentifier,
  AttributeTypeAndValue,
  AttributeValue,
  AuthorityKeyIdentifier,
  BasicConstraints,
  Certificate,
  ExtendedKeyUsage,
  Extension,
  Extensions,
  GeneralName,
  id_ce_authorityKeyIdentifier,
  id_ce_basicConstraints,
  id_ce_extKeyUsage,
  id_ce_keyUsage,
  id_ce_subjectAltName,
  id_ce_subjectKeyIdentifier,
  id_kp_clientAuth,
  id_kp_serverAuth,
  KeyIdentifier,
  KeyUsage,
  KeyUsageFlags,
  Name,
  RelativeDistinguishedName,
  SubjectAlternativeName,
  SubjectKeyIdentifier,
  SubjectPublicKeyInfo,
  TBSCertificate,
  Validity,
  Version,
} from '@peculiar/asn1-x509';
import type { CertificateAuthority } from '../../model/access/credentials.ts';
import type { WallTime } from '../../model/time.ts';
import {
  type CertificateSubject,
  formatCertificateSubject,
} from '../../protocol/certificate-subject.ts';
import type { Random } from '../../shared/random.ts';

const DAY_MS = 86_400_000;
/** Certificates are valid from a day ago, so that machines whose clocks are behind accept them. */
export const BACKDATE_MS = DAY_MS;
const CA_TTL_MS = 30 * 365 * DAY_MS;
export const CERTIFICATE_TTL_MS = 90 * DAY_MS;
const ECDSA_WITH_SHA256 = '1.2.840.10045.4.3.2';
const COMMON_NAME = '2.5.4.3';
const MAX_COMMON_NAME_LENGTH = 64;
/** A peer must reject a certificate with a critical extension that the peer does not know. */
const CRITICAL = true;

/** `previous` cross-signs the new CA, so that peers that know only the old CA trust the new CA. */
export function createCa(
  random: Random,
  clusterId: string,
  nowMs: WallTime,
  previous: CertificateAuthority | null,
): CertificateAuthority {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  // All CAs of a cluster have the same name: key identifiers tell them apart.
  const name = formatCaName(clusterId);
  const signedBy = (signer: KeyObject): string =>
    signCertificate(
      random,
      {
        subject: name,
        issuer: name,
        publicKey,
        signer,
        notBefore: nowMs - BACKDATE_MS,
        notAfter: nowMs + CA_TTL_MS,
      },
      [
        extension(id_ce_basicConstraints, new BasicConstraints({ cA: true }), CRITICAL),
        extension(
          id_ce_keyUsage,
          new KeyUsage(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign),
          CRITICAL,
        ),
      ],
    );

  return {
    certificate: signedBy(privateKey),
    crossSigned: previous === null ? null : signedBy(createPrivateKey(previous.key)),
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }) as string,
  };
}

/** `hosts` are where the holder serves; a worker has none. Throws if the key is invalid. */
export function issueCertificate(
  random: Random,
  ca: CertificateAuthority,
  request: {
    readonly holder: CertificateSubject;
    readonly publicKey: string;
    readonly hosts: readonly string[];
    readonly nowMs: WallTime;
  },
): string {
  const { holder, publicKey, hosts, nowMs } = request;
  const key = parsePublicKey(publicKey);
  const serves = holder.kind === 'manager';

  const names = [
    new GeneralName({ uniformResourceIdentifier: formatCertificateSubject(holder) }),
    ...hosts.map(toGeneralName),
  ];

  const issuer = formatCaName(holder.clusterId);
  const signer = createPrivateKey(ca.key);
  return signCertificate(
    random,
    {
      subject: `${holder.kind} ${holder.name}`.slice(0, MAX_COMMON_NAME_LENGTH),
      issuer,
      publicKey: key,
      signer,
      notBefore: nowMs - BACKDATE_MS,
      notAfter: nowMs + CERTIFICATE_TTL_MS,
    },
    [
      extension(id_ce_basicConstraints, new BasicConstraints({}), CRITICAL),
      extension(id_ce_keyUsage, new KeyUsage(KeyUsageFlags.digitalSignature), CRITICAL),
      extension(
        id_ce_extKeyUsage,
        new ExtendedKeyUsage(serves ? [id_kp_serverAuth, id_kp_clientAuth] : [id_kp_clientAuth]),
      ),
      extension(id_ce_subjectAltName, new SubjectAlternativeName(names)),
    ],
  );
}

function toGeneralName(host: string): GeneralName {
  const ipVersion = isIP(host);
  if (ipVersion === 4) return new GeneralName({ iPAddress: host });
  if (ipVersion === 6) return new GeneralName({ iPAddress: normalizeIpv6(host) });
  return new GeneralName({ dNSName: host });
}

/** Throws unless `pem` is an ECDSA key. */
export function parsePublicKey(pem: string): KeyObject {
  const key = createPublicKey(pem);
  if (key.asymmetricKeyType !== 'ec') throw new TypeError('the public key is not an ECDSA key');
  return key;
}

/** The SHA-256 of a public key, as base64url. */
export const keyFingerprint = (key: KeyObject): string =>
  createHash('sha256')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest('base64url');

interface CertificateFields {
  readonly subject: string;
  readonly issuer: string;
  readonly publicKey: KeyObject;
  readonly signer: KeyObject;
  readonly notBefore: number;
  readonly notAfter: number;
}

function signCertificate(
  random: Random,
  { subject, issuer, publicKey, signer, notBefore, notAfter }: CertificateFields,
  extensions: Extension[],
): string {
  const holder = publicKeyInfo(publicKey);
  const algorithm = new AlgorithmIdentifier({ algorithm: ECDSA_WITH_SHA256 });
  const body = new TBSCertificate({
    version: Version.v3,
    serialNumber: serial(random),
    signature: algorithm,
    issuer: commonName(issuer),
    validity: new Validity({ notBefore: new Date(notBefore), notAfter: new Date(notAfter) }),
    subject: commonName(subject),
    subjectPublicKeyInfo: holder,
    extensions: new Extensions([
      ...extensions,
      // Without key identifiers, OpenSSL tries only the first of several CAs with one name.
      extension(id_ce_subjectKeyIdentifier, new SubjectKeyIdentifier(keyId(holder))),
      extension(
        id_ce_authorityKeyIdentifier,
        new AuthorityKeyIdentifier({
          keyIdentifier: new KeyIdentifier(keyId(publicKeyInfo(createPublicKey(signer)))),
        }),
      ),
    ]),
  });

  const signatureValue = toArrayBuffer(
    sign('sha256', Buffer.from(AsnConvert.serialize(body)), signer),
  );
  const certificate = new Certificate({
    tbsCertificate: body,
    signatureAlgorithm: algorithm,
    signatureValue,
  });
  return new X509Certificate(Buffer.from(AsnConvert.serialize(certificate))).toString();
}

const publicKeyInfo = (key: KeyObject): SubjectPublicKeyInfo =>
  AsnConvert.parse(key.export({ type: 'spki', format: 'der' }), SubjectPublicKeyInfo);
/** RFC 5280, section 4.2.1.2, method 1. */
const keyId = ({ subjectPublicKey }: SubjectPublicKeyInfo): ArrayBuffer =>
  toArrayBuffer(createHash('sha1').update(Buffer.from(subjectPublicKey)).digest());
const extension = (extnID: string, value: unknown, critical = false): Extension =>
  new Extension({ extnID, critical, extnValue: new OctetString(AsnConvert.serialize(value)) });
const commonName = (text: string): Name =>
  new Name([
    new RelativeDistinguishedName([
      new AttributeTypeAndValue({
        type: COMMON_NAME,
        value: new AttributeValue({ utf8String: text }),
      }),
    ]),
  ]);

/** A random positive number that always has 16 bytes (RFC 5280, section 4.1.2.2). */
function serial(random: Random): ArrayBuffer {
  const bytes = Buffer.alloc(16);
  for (let index = 0; index < 16; index += 4) bytes.writeUInt32BE(random.uint32(), index);
  // Clear the sign bit, and set the next bit, so that the first byte is never zero.
  bytes[0] = ((bytes[0] as number) & 0x3f) | 0x40;
  return toArrayBuffer(bytes);
}

/** Removes dots and zone, because @peculiar/asn1-x509 misencodes `::ffff:10.0.0.1`. */
const normalizeIpv6 = (ipv6: string): string =>
  new URL(`http://[${ipv6.replace(/%.*/, '')}]`).hostname.slice(1, -1);

/** Copies the bytes, because Node's small buffers are views of a larger one. */
const toArrayBuffer = (bytes: Uint8Array): ArrayBuffer =>
  new Uint8Array(bytes).buffer as ArrayBuffer;

const formatCaName = (clusterId: string): string => `Quorate ${clusterId}`;

export const isCaOf = ({ certificate }: CertificateAuthority, clusterId: string): boolean =>
  new X509Certificate(certificate).subject === `CN=${formatCaName(clusterId)}`;
