# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=wordpress MAIN=web PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(wordpress=wordpress:6-apache mariadb=mariadb:11.8)
FURTHER_STEPS=(hidden_release)

prepare() {
    visit '/wp-admin/install.php?step=2' -d 'weblog_title=Blog&user_name=admin&admin_email=admin@example.com' \
        -d 'admin_password=honey-bee-1&admin_password2=honey-bee-1&pw_weak=1' | grep Success
}

write() {
    local post='<struct><member><name>post_title</name><value>Note</value></member>
        <member><name>post_status</name><value>publish</value></member></struct>'
    visit /xmlrpc.php -H 'Content-Type: text/xml' -d "<methodCall><methodName>wp.newPost</methodName><params>
        $(printf '<param><value>%s</value></param>' 1 admin honey-bee-1 "$post")</params></methodCall>" | grep -v fault
}

# The login form of a preview must not lead to production.
count() {
    visit /wp-login.php | grep "action=\"https://$DOMAIN/" >/dev/null &&
        visit '/?rest_route=/wp/v2/posts&per_page=100' | grep -o '"rendered":"Note"' | wc -l
}

# The start script copies WordPress only into an empty volume.
hidden_release() {
    derive newer 'RUN echo "// A newer release." >>/usr/src/wordpress/wp-includes/version.php'
    deploy 2>&1 | tee deployed
    grep 'app_files hides files of the new image, such as /usr/src/wordpress/wp-includes/version.php' deployed
}
