FROM packages/wordpress
COPY wordpress/docker-entrypoint.sh /usr/local/bin/
RUN cp -rL /usr/share/wordpress /usr/src/wordpress; cp -rL /var/lib/wordpress/wp-content /usr/src/wordpress; \
    rm -f /var/www/html/* /usr/src/wordpress/.htaccess /var/log/apache2/error.log && ln -s /dev/stderr /var/log/apache2/error.log
COPY wordpress/wp-config.php /usr/src/wordpress/
VOLUME /var/www/html
STOPSIGNAL SIGWINCH
EXPOSE 80
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["apache2", "-DFOREGROUND"]
