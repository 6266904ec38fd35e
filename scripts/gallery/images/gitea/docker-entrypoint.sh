#!/bin/bash
# Writes the variables GITEA__SECTION__KEY into the settings at every start. Of two equal keys, Gitea takes the last.
set -eu
mkdir -p "$HOME"
for name in "${!GITEA__@}"; do
    value=${!name} setting=${name#GITEA__}
    [[ $setting != *__FILE ]] || value=$(<"$value") setting=${setting%__FILE}
    [ ! -e /etc/gitea/app.ini ] || sed -i "/^${setting#*__} *=/d" /etc/gitea/app.ini
    printf '\n[%s]\n%s = %s\n' "${setting%%__*}" "${setting#*__}" "$value" >>/etc/gitea/app.ini
done
exec "$@"
