// An OpenID Connect provider for tests. It signs everybody in at once, and checks the client's secret and PKCE.
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { text } from "node:stream/consumers";
import { sh } from "./browser.js";

export const issuer = `https://${process.env.NODE4}:8443`;
export const claims = { iss: issuer, aud: "skep", sub: "1", preferred_username: "grace", groups: [""], exp: 4e9 };

sh(`openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=provider -keyout key.pem \
  -out provider.pem -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$NODE4`);

const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });

/** @param {object} payload */
function idToken(payload) {
  const parts = [{ alg: "RS256" }, payload].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"));
  const signed = parts.join(".");
  return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
}

let asked = new URLSearchParams();

/** @type {import("node:http").RequestListener} */
async function serve(request, response) {
  const { pathname, searchParams } = new URL(request.url ?? "", issuer);
  if (pathname === "/authorize") {
    asked = searchParams;
    response.writeHead(302, { location: `${asked.get("redirect_uri")}?code=1&state=${asked.get("state")}` }).end();
  } else if (pathname === "/token") {
    const verifier = new URLSearchParams(await text(request)).get("code_verifier") ?? "";
    const isClient =
      request.headers.authorization === `Basic ${btoa("skep:secret")}` &&
      createHash("sha256").update(verifier).digest("base64url") === asked.get("code_challenge");
    const token = idToken({ ...claims, nonce: asked.get("nonce") });
    response.writeHead(isClient ? 200 : 401).end(JSON.stringify({ id_token: token }));
  } else if (pathname === "/keys") {
    response.end(JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));
  } else {
    const endpoints = { authorization_endpoint: `${issuer}/authorize`, token_endpoint: `${issuer}/token` };
    response.end(JSON.stringify({ issuer, jwks_uri: `${issuer}/keys`, ...endpoints }));
  }
}

createServer({ key: readFileSync("key.pem"), cert: readFileSync("provider.pem") }, serve)
  .listen(8443, process.env.NODE4)
  .unref();
