#!/bin/bash
# Makes stores with keytool in the working directory, for a CA, a broker and the client `alice`.
set -euo pipefail
tool() { keytool -J-XX:TieredStopAtLevel=1 -noprompt "$@"; }
copy() { tool -importkeystore -srckeystore "$1.pfx" -srcalias "$1" -srcstorepass store-s3cret -deststorepass store-s3cret -destkeystore "${@:2}"; }
# As in Kafka's tutorials, the broker has no subjectAltName, and tutorial.pem no extension, which is version 1 in OpenSSL 3.0.
sign() { openssl req -new -key "$1.key" -subj "/CN=$2" | openssl x509 -req -CA ca.pem -CAkey ca.key "${@:3}"; }
for name in ca broker alice; do openssl genrsa -out $name.key 2048; done
openssl req -x509 -key ca.key -subj /CN=ca -out ca.pem
sign alice alice -extfile <(echo basicConstraints=CA:FALSE) -out alice.pem
sign broker localhost -extfile <(echo basicConstraints=CA:FALSE) -out broker.pem
sign alice alice -out tutorial.pem
for name in broker alice; do
  openssl pkcs12 -export -name $name -in $name.pem -inkey $name.key -certfile ca.pem -passout pass:store-s3cret -out $name.pfx
  copy $name $name.jks -deststoretype JKS -destkeypass key-s3cret
done
copy alice alice.p12
copy alice java8.p12 -J-Dkeystore.pkcs12.legacy
cp alice.p12 both.p12
copy broker both.p12
tool -importcert -file ca.pem -storepass trust-s3cret -keystore trust.jks -storetype JKS
tool -importcert -file ca.pem -storepass trust-s3cret -keystore trust.p12 -J-Dkeystore.pkcs12.legacy
openssl pkcs8 -topk8 -in alice.key -passout pass:key-s3cret -out aes.key
openssl pkcs8 -topk8 -in alice.key -passout pass:key-s3cret -v1 PBE-SHA1-3DES | cat - tutorial.pem >encrypted.pem

# A token of alice that ends in 2100, and the public key that has signed it.
encode() { basenc --base64url -w0 | tr -d =; }
openssl genrsa -out issuer.key 2048
signed=$(printf '{"alg":"RS256","kid":"a"}' | encode).$(printf '{"sub":"alice","iss":"test","aud":"kafka","iat":1,"exp":4102444800}' | encode)
printf %s.%s "$signed" "$(printf %s "$signed" | openssl dgst -sha256 -sign issuer.key | encode)" >token
modulus=$(openssl rsa -in issuer.key -noout -modulus | cut -d= -f2 | basenc --base16 -d | encode)
printf '{"keys":[{"kty":"RSA","kid":"a","e":"AQAB","n":"%s"}]}' "$modulus" >keys.json
